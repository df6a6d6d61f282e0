"""Tests `def` handlers with every decorator, in `Harness` and in `verify`."""

import asyncio
import functools
import inspect
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import pytest
from pydantic import BaseModel

from shared import (
    Done,
    Duplicate,
    Effect,
    HandlerTimeout,
    Occurrence,
    Processed,
    Refused,
    SyncUnitOfWork,
    TransientFailure,
    UnitOfWork,
)
from shared.app import DeclarationError, IdempotentApp
from shared.testing import Harness, verify
from shared.testing.fakes import threads
from shared.testing.fakes.sandbox import START

BODY = {"owner": "a"}


def harness_for(handler, app=None, harness=None, **options):
    return Harness(app_for(handler, app, **options), **harness or {})


def app_for(handler, app=None, **options):
    app = app or IdempotentApp(database="bank", strict=True)
    app.on_queue("q", container=app.container("box", partition_key="/owner"), partition="owner", **options)(handler)
    return app


def count(message: dict, work: SyncUnitOfWork) -> int:
    assert threading.current_thread() is not threading.main_thread()
    total = (work.get("total") or {"n": 0})["n"] + 1
    work.upsert({"id": "total", "n": total})
    return total


async def test_every_decorator_accepts_a_def_handler():
    app = IdempotentApp(database="bank", strict=True)
    box = {"container": app.container("box", partition_key="/owner"), "partition": lambda _: "a"}
    app.on_queue("q", function_name="a", **box)(count)
    app.on_queue("ordered", sessions=True, function_name="b", **box)(count)
    app.on_subscription("topic", "sub", function_name="c", **box)(count)
    app.on_event_hub("hub", function_name="d", **box)(count)
    app.on_http("route", function_name="e", **box)(count)
    app.on_webhook("hook", function_name="f", identity="owner", **box)(count)

    @app.on_timer("0 0 * * * *", name="timer", **box)
    def tick(_: Occurrence, work):
        return count({}, work)

    harness = Harness(app)
    for _ in range(2):
        for source in ("q", "ordered", "topic", "hub"):
            await harness.send(source, BODY, message_id="m", session_id="a" if source == "ordered" else None)
        assert (await harness.request("POST", "route", BODY, idempotency_key="k")).json() == 5
        await harness.request("POST", "hook", BODY)
        await harness.run_timer("timer", START)
    assert (await harness.get("box", "a", "total"))["n"] == 7


async def test_a_def_handler_creates_a_resource():
    class Note(BaseModel):
        id: str
        text: str

    app = IdempotentApp(database="bank")
    notes = app.container("notes", partition_key="/id")

    @app.on_queue("q", container=notes, partition="id", entity_id="id")
    def create(note: Note, work):
        work.create({"id": note.id, "text": note.text.upper()})

    app.resource("notes/{id}", name="note", container=notes, model=Note, writable=True, created_by="q")
    harness = Harness(app)
    await harness.request("PUT", "notes/n", {"id": "n", "text": "hi"}, headers={"If-None-Match": "*"})
    assert (await harness.get("notes", "n", "n"))["text"] == "HI"


def test_the_two_units_of_work_take_the_same_arguments():
    for name, method in vars(SyncUnitOfWork).items():
        if inspect.isfunction(method) and not name.startswith("_"):
            ours, theirs = (inspect.signature(each).parameters.values() for each in (method, getattr(UnitOfWork, name)))
            assert [(p.name, p.kind, p.default) for p in ours] == [(p.name, p.kind, p.default) for p in theirs]


async def test_documents_messages_settings_dependencies_and_stores():
    app, closed = IdempotentApp(database="bank", strict=True), []
    other, events = app.container("other", partition_key="/owner"), app.topic("events")
    currency, client = app.setting("Currency"), app.dependency(threading.current_thread, close=closed.append)

    def handler(message: dict, work: SyncUnitOfWork):
        work.create({"id": "new", "kind": "x"})
        work.replace(work.get("kept") | {"kind": "x"})
        work.delete(work.get("gone")["id"])
        work.publish(events.message({"from": work.delivery.message_id}))
        found = [each["id"] for each in work.find({"kind": "x"})]
        rate, missing = other.store.read("b", "rate"), other.store.read("b", "missing")
        return [found, currency.value, client.value is threading.current_thread(), rate.body["n"], missing]

    harness = harness_for(handler, app, {"settings": {"Currency": "EUR"}}, publishes=[events])
    await harness.seed("box", "a", {"id": "kept"}, {"id": "gone"})
    await harness.seed("other", "b", {"id": "rate", "n": 3})
    assert await harness.send("q", BODY, message_id="m") == Processed([["kept", "new"], "EUR", True, 3, None])
    assert [each["id"] for each in await harness.documents("box")] == ["kept", "new"]
    assert len(harness.published("events")) == 1
    await harness.close()
    assert len(closed) == 1


@pytest.mark.parametrize(("options", "runs"), [({}, 1), ({"check_first": False}, 2)])
async def test_the_marker_is_checked_first_by_default(options, runs):
    seen = []

    def handler(message: dict, work):
        seen.append(message)

    harness = harness_for(handler, **options)
    await harness.send("q", BODY, message_id="m")
    assert isinstance(await harness.send("q", BODY, message_id="m"), Duplicate)
    assert len(seen) == runs


def unmarked(function):
    def wrapper(message: dict, work):
        return function(message, work)

    return wrapper


async def asynchronous(message: dict, work): ...
async def mistyped(message: dict, work: SyncUnitOfWork): ...
def swapped(work: SyncUnitOfWork, message: dict): ...
def generator(message: dict, work):
    yield


@pytest.mark.parametrize(
    ("handler", "remedy"),
    [
        (generator, "Use `return`"),
        (mistyped, "remove `async`"),
        (swapped, "swapped"),
    ],
)
def test_a_handler_of_the_wrong_form_is_refused_at_import(handler, remedy):
    with pytest.raises(DeclarationError, match=remedy):
        app_for(handler)


async def test_a_def_may_wrap_a_coroutine_function_that_it_runs_itself():
    @functools.wraps(asynchronous)
    def run(message, work):
        return asyncio.run(asynchronous(message, work))

    assert await harness_for(run).send("q", BODY) == Processed(None)


@pytest.mark.parametrize(
    "handler", [unmarked(asynchronous), functools.wraps(asynchronous)(unmarked(asynchronous)), unmarked(generator)]
)
async def test_a_def_whose_code_has_not_run_commits_nothing(handler):
    harness = harness_for(handler)
    for _ in range(2):
        with pytest.raises(TypeError, match="its code would not run"):
            await harness.send("q", BODY, message_id="m")


@pytest.mark.parametrize("error", [KeyError, StopIteration, SystemExit])
async def test_exceptions_reach_the_test(error):
    def handler(message: dict, work):
        raise error

    with pytest.raises(KeyError if error is KeyError else RuntimeError):
        await harness_for(handler).send("q", BODY)


async def test_a_def_callable_runs_in_the_handlers_thread_and_an_async_one_on_the_loop():
    async def on_loop(key):
        await asyncio.sleep(5)
        return threading.get_ident()

    def refuse(key):
        raise Refused("No.")

    def handler(message: dict, work: SyncUnitOfWork):
        with pytest.raises(Refused):
            work.effect("call", refuse, key=0, request=message)
        assert work.effect("call", lambda _: [threading.get_ident(), work.get("x")], request=message) == [
            threading.get_ident(),
            None,
        ]
        assert work.completed_effect("call") == Done([threading.get_ident(), None])
        return work.effect("call", on_loop, key=1, request=message)

    harness = harness_for(handler, harness={"real_effects": True}, effects=[Effect(name="call")])
    assert await harness.send("q", BODY) == Processed(threading.get_ident())
    assert harness.now == START + timedelta(seconds=5)


async def test_an_async_callable_cannot_use_the_blocking_unit_of_work():
    def handler(message: dict, work):
        async def call(key):
            return work.get("x")

        work.effect("call", call, request=message)

    with pytest.raises(RuntimeError, match="would block the event loop"):
        await harness_for(handler, harness={"real_effects": True}, effects=[Effect(name="call")]).send("q", BODY)


@pytest.mark.parametrize("is_async", [False, True])
async def test_a_def_look_up_runs_in_a_thread_and_only_under_a_def_handler(is_async):
    app = IdempotentApp(database="bank")
    url = app.setting("Url")

    async def lost(key):
        raise TransientFailure("The response was lost.")

    def look_up(key):
        return Done([url.value, threading.current_thread() is threading.main_thread()])

    def handler(message: dict, work):
        return work.effect("call", lost, request=message)

    async def async_handler(message: dict, work):
        return await handler(message, work)

    options = {"real_effects": True, "settings": {"Url": "u"}}
    harness = harness_for(
        async_handler if is_async else handler, app, options, effects=[Effect(name="call", look_up=look_up)]
    )
    if is_async:
        with pytest.raises(TypeError, match="look_up ran synchronously"):
            await harness.send("q", BODY)
    else:
        assert await harness.send("q", BODY) == Processed(["u", False])


async def test_virtual_time_stands_still_during_a_look_up_of_the_second_def_handler():
    async def lost(key):
        raise TransientFailure("The response was lost.")

    def look_up(key):
        time.sleep(0.05)
        return Done("receipt")

    def pay(message: dict, work):
        return work.effect("call", lost, request=message)

    app = app_for(count, subject="Counted")
    effects = [Effect(name="call", look_up=look_up)]
    harness = harness_for(pay, app, {"real_effects": True}, subject="Paid", effects=effects)
    assert await harness.send("q", BODY, subject="Paid") == Processed("receipt")


async def test_threads_that_the_handler_starts_share_its_unit_of_work_until_it_returns():
    kept = []

    def handler(message: dict, work):
        kept.append(work)
        with ThreadPoolExecutor(4) as pool:
            return [each["n"] for each in pool.map(work.get, "0123456789")]

    harness = harness_for(handler)
    await harness.seed("box", "a", *({"id": str(n), "n": n} for n in range(10)))
    assert await harness.send("q", BODY) == Processed(list(range(10)))
    with pytest.raises(RuntimeError, match="Join every thread"):
        await asyncio.to_thread(kept[0].upsert, {"id": "late"})


async def test_a_timeout_uses_virtual_time_and_ends_the_thread():
    ended = []

    def handler(message: dict, work):
        try:
            work.effect("call", lambda _: asyncio.sleep(20), request=message)
        except asyncio.CancelledError:
            ended.append(True)

    harness = harness_for(handler, harness={"real_effects": True}, effects=[Effect(name="call")], timeout=10)
    with pytest.raises(HandlerTimeout, match="after 10 s"):
        await harness.send("q", BODY)
    assert ended


async def test_one_thread_runs_at_a_time_and_they_switch_at_reads():
    log = []

    def handler(message: dict, work):
        for step in ("x", "y"):
            time.sleep(message["seconds"])
            log.append((message["owner"], step))
            work.get(step)

    harness = harness_for(handler)
    await asyncio.gather(*(harness.send("q", {"owner": id, "seconds": s}) for id, s in [("a", 0.02), ("b", 0)]))
    assert log == [("a", "x"), ("b", "x"), ("a", "y"), ("b", "y")]


async def test_a_lock_that_is_held_across_a_read_fails_the_test_instead_of_hanging(monkeypatch):
    monkeypatch.setattr(threads, "_SECONDS_BESIDE_OTHERS", 0.2)
    lock = threading.Lock()

    def handler(message: dict, work):
        with lock:
            work.get("x")

    with pytest.raises(TimeoutError, match="Do not hold a lock"):
        await verify(app_for(handler), [("q", BODY), ("q", BODY)])


async def test_verify_passes_a_correct_handler_repeatably_and_leaves_no_thread_waiting():
    running = set()

    def handler(message: dict, work):
        running.add(work)
        try:
            work.effect("mail", print, request=message)
            count(message, work)
        finally:
            running.remove(work)

    app = app_for(handler, effects=[Effect(name="mail")])
    first, second = [await verify(app, [("q", BODY), ("q", BODY)], schedules=10) for _ in range(2)]
    assert first == second
    assert first.faults["crash after a call"] > 0
    assert not running


async def test_verify_finds_a_race_on_a_variable():
    running = set()

    def withdraw(message: dict, work):
        running.add(message["own"])
        try:
            work.get("limit")
            work.upsert({"id": message["own"], "is_alone": message["other"] not in running})
        finally:
            running.discard(message["own"])

    messages = [("q", BODY | {"own": own, "other": other}) for own, other in ("xy", "yx")]
    with pytest.raises(AssertionError, match="matches no serial order"):
        await verify(app_for(withdraw), messages, schedules=0)
