"""What a replay does with one doubtful or failing entry, for each kind of consumer, and what it then reports."""

import json

import pytest

from shared.idempotency import (
    AfterRejection,
    Effect,
    InboxMarker,
    Malformed,
    Refused,
    RetentionWindow,
    SessionSettings,
    State,
    Superseded,
)
from shared.operations.replay.files import files_at
from shared.operations.replay.journal import Journal
from shared.operations.replay.lines import LineReader
from shared.operations.replay.replay import Replay, Stopped
from shared.operations.replay.report import Report
from shared.stores.memory import MemoryStore
from tests.support.clock import ManualClock
from tests.support.consumers import build_consumer, latest_state_consumer

STOPS = {"sessions": SessionSettings(max_deliveries=10, after_rejection=AfterRejection.STOP)}
CONTINUES = {"sessions": SessionSettings(max_deliveries=10, after_rejection=AfterRejection.GO_ON)}
CALLS = {"effects": (Effect(name="charge"),)}
ERRORS = {"refused": Refused("No."), "stale": Superseded("Old."), "bug": KeyError()}
MALFORMED = {"Malformed": 1}


def parse(delivery):
    word = json.loads(delivery.body)
    if word == "invalid":
        raise Malformed("It is invalid.")
    return word


def partition(delivery):
    if json.loads(delivery.body) == "unplaced":
        raise Malformed("It has no shelf.")
    return "north"


async def handle(word, work):
    if word in ERRORS:
        raise ERRORS[word]
    work.create({"id": word})


def shelf():
    clock = ManualClock()
    store = MemoryStore("shelf", clock=clock)
    return {"name": "keep", "parse": parse, "partition": partition, "store": store, "clock": clock}


def keeper(**options):
    return build_consumer(handler=handle, placement=InboxMarker(RetentionWindow(86_400)), **shelf(), **options)


@pytest.fixture
def replayed(tmp_path):
    async def replayed(consumer, *words, is_dated=True):
        """Replay one entry for each word. Return the replay, and whether it has stopped."""
        time = {"enqueuedAt": consumer.clock.now().isoformat()} if is_dated else {}
        entries = [{"messageId": f"m-{word}", "sessionId": "order-7", "body": word, **time} for word in words]
        (tmp_path / "a.jsonl").write_text("\n".join(map(json.dumps, entries)))

        replay = Replay(consumer, lambda _: LineReader("queue", 2**20), Journal(None, "keep", dry_run=False))
        try:
            await replay.run(files_at(tmp_path), lambda *_: None)
        except Stopped:
            return replay, True
        return replay, False

    return replayed


@pytest.mark.parametrize(
    ("options", "word", "is_dated", "report", "stops"),
    [
        ({}, "valid", False, Report(too_old=1), False),
        ({}, "invalid", False, Report(rejected=MALFORMED), False),
        (STOPS, "invalid", False, Report(too_old=1), True),
        (STOPS, "invalid", True, Report(rejected=MALFORMED), False),
        (STOPS, "unplaced", True, Report(rejected=MALFORMED), True),
        (CONTINUES, "unplaced", True, Report(rejected=MALFORMED), False),
    ],
)
async def test_a_replay_stops_only_at_an_entry_that_its_session_would_miss_unnoticed(
    replayed, *, options, word, is_dated, report, stops
):
    replay, has_stopped = await replayed(keeper(**options), word, is_dated=is_dated)

    assert (replay.report, has_stopped) == (report, stops)
    assert await replay.consumer.store.read("north", word) is None


async def test_a_latest_state_needs_no_time_because_it_has_no_marker_to_expire(replayed):
    consumer = latest_state_consumer(state=lambda word: State(version=1, document={"id": word}), **shelf())

    replay, _ = await replayed(consumer, "valid", is_dated=False)

    assert replay.report == Report(processed=1)


@pytest.mark.parametrize(
    ("options", "words", "may_have_written"),
    [
        ({}, ["valid"], True),
        ({}, ["bug"], True),
        ({}, ["refused"], False),
        ({}, ["stale"], False),
        (STOPS, ["refused"], True),
        (CALLS, ["refused"], True),
        (CALLS, ["stale"], True),
        (CALLS, [], False),
    ],
)
async def test_an_entry_may_leave_a_document_a_blocked_session_or_a_call(replayed, options, words, may_have_written):
    replay, _ = await replayed(keeper(**options), *words)

    assert replay.may_have_written is may_have_written


async def test_a_session_that_was_already_blocked_is_not_blamed_on_the_replay(replayed):
    consumer = keeper(**STOPS)
    first, _ = await replayed(consumer, "refused")

    second, _ = await replayed(consumer, "valid")

    assert second.report == Report(rejected={"Blocked": 1})
    assert (len(first.blocked_sessions), len(second.blocked_sessions)) == (1, 0)
