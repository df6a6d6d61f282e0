"""The claim protocol of `once`, in virtual time."""

import asyncio
import random
from datetime import UTC, datetime

import pytest

from shared.idempotency import (
    Busy,
    DeduplicationKey,
    Delivery,
    DeliveryEnded,
    Done,
    Doubtful,
    Duplicate,
    Fingerprint,
    InboxMarker,
    Processed,
    Reason,
    RetentionWindow,
    Retrying,
    TransientFailure,
)
from shared.idempotency.database.store import Traits
from shared.idempotency.errors import Contended
from shared.idempotency.once import NO_FINGERPRINT, CopyHints, Once, Run
from shared.stores.memory import MemoryStore
from shared.testing.fakes.loop import Loop, VirtualClock
from tests.support.effect_bench import run_virtually
from tests.support.faulty_store import FaultyStore
from tests.support.listening import Listener

KEY = DeduplicationKey.of("mail", "once", "invoice-1")
OUTAGE = TransientFailure("The store is down.")


class Crash(BaseException):
    pass


class World:
    def __init__(self, *, stop=False, seed=0, is_strong=False):
        self.loop = Loop()
        self.clock = VirtualClock(self.loop, datetime(2026, 1, 1, tzinfo=UTC))
        self.store = FaultyStore(MemoryStore("id", self.clock))
        self.store.traits = Traits(is_strongly_consistent=is_strong)
        self.hints = CopyHints()
        self.events, self.parked, self.runs = [], [], []
        self.once = Once(
            name="mail",
            store=self.store,
            placement=InboxMarker(RetentionWindow(86_400)),
            wait=240,
            stop_in_doubt=stop,
            clock=self.clock,
            random=random.Random(seed).random,  # noqa: S311
            hook=self.events.append,
        )

    async def park(self, rejected):
        self.parked.append(rejected)

    async def call(self, *, seconds=0, error=None, content=None, selected=None, after=0, attempt=1, key=KEY, **options):
        await asyncio.sleep(after)
        delivery = Delivery(source="once", message_id=None, body=b"", attempt=attempt)
        run = Run(self.once, delivery, self.park, hints=self.hints, **options)
        try:
            if outcome := await run.begin(key, Fingerprint.of(content) if content else NO_FINGERPRINT, selected):
                return outcome
            began = self.loop.time()
            await asyncio.sleep(seconds)
            self.runs.append((began, self.loop.time(), error))
            if isinstance(error, Crash):
                return "crashed"
            await (run.free(error) if error else run.finish(f"run {len(self.runs)}"))
            return error or "ran"
        finally:
            run.abandon()

    def run(self, *calls):
        async def together():
            return await asyncio.gather(*calls, return_exceptions=True)

        task = self.loop.create_task(together())
        self.loop.run_until_idle()
        while not task.done():
            self.loop.advance_to(self.loop.next_timer())
            self.loop.run_until_idle()
        return task.result() if len(calls) > 1 else task.result()[0]

    @property
    def outcomes(self):
        return [type(each.outcome or each.error) for each in self.events if isinstance(each, DeliveryEnded)]


def test_a_new_key_and_a_copy_each_cost_two_requests():
    world = World()
    assert world.run(world.call()) == "ran"
    assert world.run(world.call()).result == "run 1"
    assert world.store.calls == ["commit", "commit", "commit", "read"]
    assert world.outcomes == [Processed, Duplicate]


def requests_of(world, **options):
    world.store.calls.clear()
    world.run(world.call(**options))
    return world.store.calls


def numbered_keys(numbers):
    return [DeduplicationKey.of("mail", "once", str(number)) for number in numbers]


@pytest.mark.parametrize(
    ("is_same_worker", "attempt", "requests"),
    [(True, 1, ["read"]), (False, 2, ["read"]), (False, 1, ["commit", "read"])],
)
def test_an_expected_copy_costs_one_request_on_a_strong_store(is_same_worker, attempt, requests):
    world = World(is_strong=True)
    assert requests_of(world) == ["commit", "commit"]
    if not is_same_worker:
        world.hints = CopyHints()
    assert requests_of(world, attempt=attempt) == requests
    assert world.outcomes == [Processed, Duplicate]


def test_a_series_of_copies_is_read_first_until_new_keys_arrive():
    world, old, new = World(is_strong=True), numbered_keys(range(10)), numbered_keys(range(10, 16))
    world.run(*(world.call(key=key) for key in old))
    world.hints = CopyHints()
    assert [len(requests_of(world, key=key)) for key in old] == [2] * 5 + [1] * 5
    assert [len(requests_of(world, key=key)) for key in new] == [3] * 4 + [2] * 2


def test_only_the_latest_keys_are_remembered(monkeypatch):
    monkeypatch.setattr("shared.idempotency.once._MAX_RECENT_KEYS", 2)
    world, keys = World(is_strong=True), numbered_keys(range(3))
    for key in keys:
        world.run(world.call(key=key))
    assert [len(requests_of(world, key=key)) for key in reversed(keys)] == [1, 1, 2]


def test_a_remembered_key_runs_again_as_soon_as_it_is_freed():
    world = World(is_strong=True)
    world.run(world.call())
    document, marker = world.run(world.once.read(KEY.digest))
    world.run(world.once.resolve(marker, document.etag, None))
    assert requests_of(world) == ["read", "commit", "commit"]
    assert world.outcomes == [Processed, Processed]


def test_concurrent_redeliveries_that_all_read_no_key_run_once():
    world = World(is_strong=True)
    world.store.on_commit += [lambda: asyncio.sleep(1)] * 3
    world.run(*(world.call(attempt=2, seconds=3) for _ in range(3)))
    assert world.store.calls[:6].count("read") == 3
    assert world.outcomes == [Processed, Duplicate, Duplicate]
    assert all(isinstance(each.cause, Contended) for each in world.events if isinstance(each, Retrying))


def test_reading_first_still_rejects_other_content():
    world = World(is_strong=True)
    world.run(world.call(content=b"a"))
    assert requests_of(world, content=b"b") == ["read"]
    assert (len(world.runs), len(world.parked)) == (1, 1)


@pytest.mark.parametrize("is_strong", [False, True])
def test_a_key_runs_again_after_its_retention(is_strong):
    world = World(is_strong=is_strong)
    results = world.run(world.call(), world.call(after=86_000), world.call(after=86_500))
    assert [results[0], type(results[1]), results[2]] == ["ran", Duplicate, "ran"]


def test_a_copy_waits_for_a_function_that_runs_much_longer_than_the_lease():
    world = World()
    _, copy = world.run(world.call(seconds=3_600), world.call(after=3_400))
    assert (copy.result, len(world.runs)) == ("run 1", 1)


def test_a_copy_that_runs_out_of_time_raises_instead_of_returning():
    world = World()
    _, copy = world.run(world.call(seconds=1_000), world.call(after=1))
    assert isinstance(copy, Contended)
    [busy] = (each for each in world.events if isinstance(getattr(each, "outcome", None), Busy))
    assert 230 <= busy.seconds <= 240
    first, long = (each.waited for each in world.events if isinstance(each, Retrying))
    assert first == 0
    assert 5 <= long < 15


def test_only_a_long_wait_for_another_call_is_a_warning_and_each_wait_is_counted_once(caplog):
    for seconds, warnings in ((3, 0), (100, 1)):
        world, listener = World(), Listener()
        world.run(world.call(seconds=seconds), world.call(after=1))
        for event in world.events:
            listener.telemetry.hook(event)
        assert [each.cause for each in caplog.records if each.levelname == "WARNING"] == ["Contended"] * warnings
        assert [points[0].sum for name, points in listener.metrics().items() if "retries" in name] == [1]


@pytest.mark.parametrize("stop", [False, True])
def test_an_exception_frees_the_key_for_a_waiting_copy_with_other_content(stop):
    world = World(stop=stop)
    _, copy = world.run(world.call(seconds=5, error=ValueError(), content=b"a"), world.call(after=1, content=b"b"))
    assert copy == "ran"
    assert world.runs[1][0] < 20


def test_the_work_is_repeated_once_the_claim_of_a_crashed_owner_has_expired():
    world = World()
    world.run(world.call(error=Crash()))
    assert sorted(map(str, world.run(world.call(), world.call())))[1] == "ran"
    assert len(world.runs) == 2
    assert 90 <= world.runs[1][0] <= 100


@pytest.mark.parametrize(("answer", "expected"), [(Done("by hand"), Duplicate), (None, str)])
def test_a_stopped_key_parks_every_copy_until_an_operator_decides(answer, expected):
    world = World(stop=True)
    world.run(world.call(error=Crash()))
    world.run(world.call(), world.call(after=500))
    assert ([each.reason for each in world.parked], len(world.runs)) == ([Reason.UNCERTAIN] * 2, 1)
    document, marker = world.run(world.once.read(KEY.digest))
    world.run(world.once.resolve(marker, document.etag, answer))
    assert isinstance(world.run(world.call()), expected)


def test_an_owner_that_was_only_cut_off_finishes_a_stopped_key():
    world = World(stop=True)

    async def cut_off():
        await asyncio.sleep(1)
        world.store.on_commit += [OUTAGE] * 9

    results = world.run(world.call(seconds=200), cut_off(), world.call(after=95), world.call(after=300))
    assert results[2].reason is Reason.UNCERTAIN
    assert results[3].result == "run 1"


def test_an_owner_that_fails_late_does_not_free_the_key_of_its_successor():
    world = World()

    async def cut_off():
        await asyncio.sleep(1)
        world.store.on_commit += [OUTAGE] * 9

    results = world.run(
        world.call(seconds=200, error=ValueError()), cut_off(), world.call(after=95), world.call(after=300)
    )
    assert (results[2], type(results[3])) == ("ran", Duplicate)


def test_a_reused_id_is_parked_only_if_both_calls_have_a_fingerprint():
    world = World()
    world.run(world.call(content=b'{"a": 1, "b": 2}'))
    assert isinstance(world.run(world.call(content=b'{"b":2,"a":1}')), Duplicate)
    assert isinstance(world.run(world.call()), Duplicate)
    assert world.run(world.call(content=b'{"a": 2}')).reason is Reason.FINGERPRINT_MISMATCH
    assert len(world.parked) == 1


@pytest.mark.parametrize("seconds", [0, 100], ids=["claimed", "renewed"])
@pytest.mark.parametrize("stop", [False, True])
def test_the_claim_of_a_crashed_call_keeps_its_selected_fingerprint(stop, seconds):
    world = World(stop=stop)
    selected = Fingerprint.of(b"photo")
    world.run(world.call(content=b"first try", selected=selected, seconds=seconds, error=Crash()))

    other = world.run(world.call(content=b"other file", selected=Fingerprint.of(b"other")))
    assert other.reason is Reason.FINGERPRINT_MISMATCH

    second, third = [world.run(world.call(content=content, selected=selected)) for content in (b"second", b"third")]
    if stop:
        assert (second.reason, third.reason) == (Reason.UNCERTAIN, Reason.UNCERTAIN)
    else:
        assert (second, type(third)) == ("ran", Duplicate)


def test_an_outage_is_waited_out():
    world = World()
    world.store.on_commit += [OUTAGE] * 20
    assert world.run(world.call()) == "ran"


def test_a_long_outage_fails_the_call_without_running_it():
    world = World()
    world.store.on_commit += [OUTAGE] * 1_000
    assert (world.run(world.call()), world.runs) == (OUTAGE, [])
    assert 230 <= world.loop.time() <= 240


def test_a_message_that_cannot_be_parked_is_not_acknowledged():
    world = World()
    world.run(world.call(content=b"a"))

    async def fail(_):
        raise OUTAGE

    world.park = fail
    assert world.run(world.call(content=b"b")) is OUTAGE


def test_finished_work_does_not_fail_when_its_result_cannot_be_recorded(caplog):
    world = World()
    world.store.on_commit += [None, *[OUTAGE] * 1_000]
    assert world.run(world.call()) == "ran"
    assert "was not recorded" in caplog.text


@pytest.mark.parametrize("stop", [False, True])
@pytest.mark.parametrize("seed", range(150))
def test_brief_faults_and_races_never_overlap_or_repeat_finished_work(seed, stop):
    chance, world = random.Random(seed), World(stop=stop, seed=seed, is_strong=seed % 2 == 1)  # noqa: S311
    for _ in range(6):
        world.store.on_commit += [None] * chance.randrange(3)
        world.store.on_commit += [chance.choice([OUTAGE, Doubtful("The request was lost."), "lose the answer"])]
    world.store.on_read += chance.choices([None, None, OUTAGE], k=12)
    errors = [chance.choice([None, ValueError(), ValueError(), Crash()]) for _ in range(3)] + [None]
    timings = [{"after": chance.uniform(0, 9), "seconds": chance.choice([0, 3, 25])} for _ in errors]
    calls = zip(errors, timings, strict=True)
    world.run(*(world.call(error=error, attempt=chance.choice([1, 2]), **timing) for error, timing in calls))
    world.run(world.call(after=200))

    for (_, ended, error), (began, _, _) in zip(world.runs, world.runs[1:], strict=False):
        assert ended <= began
        assert isinstance(error, ValueError if stop else ValueError | Crash)
    last = world.runs[-1][2]
    assert (last is None and not world.parked) or (stop and isinstance(last, Crash) and world.parked)


def test_a_call_without_an_origin_is_a_copy_of_one_that_had_an_origin():
    world = World()

    async def call(origin):
        run = Run(world.once, Delivery(source="once", message_id=None, body=b""), world.park, hints=world.hints)
        return await run.begin(KEY, NO_FINGERPRINT, origin=origin) or await run.finish("sent")

    run_virtually(call({"app": "shop"}), world.loop)
    assert isinstance(run_virtually(call(None), world.loop), Duplicate)
