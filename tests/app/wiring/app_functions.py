"""Every function of an app that the library calls, with where it runs as `def` and as `async def`.

A row declares a small app around one such function, and returns the step that makes the library call it.
"""

import asyncio
import inspect
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from datetime import timedelta
from enum import Enum
from functools import partial
from typing import Annotated

import azure.functions as func
from pydantic import AfterValidator, BaseModel

from shared import Done, Effect, Occurrence, State, TransientFailure, Versions
from shared.app import Answer

BODY = {"team": "t1", "id": "t1"}
DAILY = "0 0 0 * * *"


class Runs(Enum):
    THREAD = "in a thread, where a read blocks"
    LOOP = "on the event loop, where a read must be awaited"
    SELECTOR = "on the event loop, without a store"
    NEVER_COUNTS = "is refused, or fails whatever it does"


THREAD, LOOP, SELECTOR, NEVER_COUNTS = Runs


@dataclass
class Row:
    option: str
    """The parameter that takes the function. It is empty for a function that no option takes."""
    case: str
    as_def: Runs
    as_async: Runs
    declare: Callable
    """Takes the app, its container, and `returning(result)`, which makes the function."""

    def __str__(self):
        return f"{self.option} {self.case}".strip()


ROWS = []


def row(option, case, as_def, as_async):
    return lambda declare: ROWS.append(Row(option, case, as_def, as_async, declare))


def is_async(function):
    return inspect.iscoroutinefunction(function)


def handler(function=lambda: None, *, awaits=True, message_type=dict):
    def blocking(message: message_type, work):
        function()

    async def awaiting(message: message_type, work):
        result = function()
        if inspect.isawaitable(result):
            await result

    return awaiting if awaits else blocking


def consumer(trigger, app, teams, function, **options):
    options = {"container": teams, "partition": "team", "function_name": "consume"} | options
    if trigger in ("http", "webhook"):
        getattr(app, f"on_{trigger}")("in", **({"identity": "id"} if trigger == "webhook" else {}) | options)(function)
        return lambda harness: harness.request("POST", "in", BODY, idempotency_key="1")

    source = ("in", "all") if trigger == "subscription" else ("in",)
    getattr(app, f"on_{trigger}")(*source, **options)(function)
    return lambda harness: harness.send("in", BODY, subject="a")


def with_option(name, result, trigger, wrap, more, app, teams, returning):
    return consumer(trigger, app, teams, handler(), **{name: wrap(returning(result))}, **more)


def add_option(name, result, triggers, runs=(SELECTOR, NEVER_COUNTS), *, wrap=lambda given: given, label="", **more):
    for trigger in triggers:
        row(label or name, trigger, *runs)(partial(with_option, name, result, trigger, wrap, more))


TRIGGERS = ("queue", "subscription", "event_hub", "http", "webhook")
add_option("caller", "ann", ["http"], (THREAD, LOOP))
add_option("verify", True, ["webhook"], (THREAD, LOOP))
add_option("handshake", None, ["webhook"], (THREAD, LOOP))
add_option("identity", "1", TRIGGERS)
add_option("partition", "t1", TRIGGERS)
add_option("parse", BODY, TRIGGERS)
add_option("fingerprint", b"1", TRIGGERS)
add_option("meaning", ["1"], TRIGGERS)
add_option("subject_from", "a", ["queue", "event_hub", "webhook"], subject="a")
add_option("respond", Answer(200, None), ["http"])
add_option("versions", 1, TRIGGERS, wrap=lambda of: Versions(of, entity="team"), label="Versions.of")
add_option("versions", "e", TRIGGERS, wrap=lambda entity: Versions(lambda _: 1, entity), label="Versions.entity")


def as_handler(trigger, app, teams, returning):
    function = returning(None)
    if trigger != "timer":
        return consumer(trigger, app, teams, handler(function, awaits=is_async(function)))

    run = handler(function, awaits=is_async(function), message_type=Occurrence)
    app.on_timer(DAILY, name="in", container=teams)(run)
    return lambda harness: harness.run_timer("in")


for trigger in (*TRIGGERS, "timer"):
    row("", f"handler on {trigger}", THREAD, LOOP)(partial(as_handler, trigger))


@row("", "helper of an async handler", LOOP, LOOP)
def _(app, teams, returning):
    return consumer("queue", app, teams, handler(returning(None)))


@row("", "asyncio.to_thread in a handler", THREAD, LOOP)
def _(app, teams, returning):
    function = returning(None)
    in_thread = (lambda: asyncio.run(function())) if is_async(function) else function
    return consumer("queue", app, teams, handler(lambda: asyncio.to_thread(in_thread)))


@row("entity_id", "queue", SELECTOR, NEVER_COUNTS)
def _(app, teams, returning):
    async def create(message: dict, work):
        work.create({"id": "new"})

    return consumer("queue", app, teams, create, entity_id=returning("new"))


@row("", "validator of a message", SELECTOR, NEVER_COUNTS)
def _(app, teams, returning):
    function = returning("t1")

    class Message(BaseModel):
        team: Annotated[str, AfterValidator(lambda _: function())]

    return consumer("queue", app, teams, handler(message_type=Message))


@row("", "latest_state handler", SELECTOR, NEVER_COUNTS)
def _(app, teams, returning):
    function = returning(State({"id": "new"}, 1))

    def blocking(message: dict):
        return function()

    async def awaiting(message: dict):
        return await function()

    return consumer("queue", app, teams, awaiting if is_async(function) else blocking, latest_state=True)


@row("due", "timer", NEVER_COUNTS, LOOP)
def _(app, teams, returning):
    function = returning(None)

    def blocking(now):
        function()
        yield Occurrence("in", now)

    async def awaiting(now):
        await function()
        yield Occurrence("in", now)

    due = awaiting if is_async(function) else blocking
    app.on_timer(DAILY, name="in", container=teams, due=due)(handler(message_type=Occurrence))
    return lambda harness: harness.run_timer("in")


def with_effect(app, teams, perform, *, awaits, look_up=None):
    def blocking(message: dict, work):
        work.effect("pay", perform, request=None)

    async def awaiting(message: dict, work):
        await work.effect("pay", perform, request=None)

    effect = Effect(name="pay", deadline=timedelta(seconds=1), look_up=look_up)
    consumer("queue", app, teams, awaiting if awaits else blocking, effects=[effect])
    return lambda harness: harness.send("in", BODY, message_id="1")


def as_effect(awaits, app, teams, returning):
    return with_effect(app, teams, returning(None), awaits=awaits)


def as_look_up(awaits, app, teams, returning):
    async def lose_response(_key):
        raise TransientFailure("The response was lost.")

    with_effect(app, teams, lose_response, awaits=awaits, look_up=returning(Done(None)))

    async def send_twice(harness):
        with suppress(Exception):  # The first delivery may already ask the look-up.
            await harness.send("in", BODY, message_id="1")
        await harness.advance(timedelta(minutes=5))
        return await harness.redeliver("1")

    return send_twice


def as_factory(awaits, app, teams, returning):
    client = app.dependency(returning("client"))
    return consumer("queue", app, teams, handler(lambda: client.value.upper(), awaits=awaits))


def as_check(awaits, app, teams, returning):
    setting = app.setting("Name", check=returning(True))
    return consumer("queue", app, teams, handler(lambda: setting.value, awaits=awaits))


row("perform", "of a def handler", THREAD, LOOP)(partial(as_effect, False))
row("perform", "of an async handler", NEVER_COUNTS, LOOP)(partial(as_effect, True))
row("Effect.look_up", "of a def handler", THREAD, LOOP)(partial(as_look_up, False))
row("Effect.look_up", "of an async handler", NEVER_COUNTS, LOOP)(partial(as_look_up, True))
row("dependency.factory", "of a def handler", THREAD, NEVER_COUNTS)(partial(as_factory, False))
row("dependency.factory", "of an async handler", LOOP, NEVER_COUNTS)(partial(as_factory, True))
row("setting.check", "of a def handler", THREAD, NEVER_COUNTS)(partial(as_check, False))
row("setting.check", "of an async handler", LOOP, NEVER_COUNTS)(partial(as_check, True))


@row("dependency.close", "", LOOP, LOOP)
def _(app, teams, returning):
    client = app.dependency(object, close=returning(None))
    send = consumer("queue", app, teams, handler(lambda: client.value))

    async def send_and_close(harness):
        with harness:
            return await send(harness)

    return send_and_close


def of_resource(name, result, app, teams, returning):
    app.resource("in/{id}", name="team", container=teams, model=Team, writable=True, **{name: returning(result)})
    return lambda harness: harness.request("PUT", "in/t1", {})


class Team(BaseModel): ...


row("resource.is_name", "", SELECTOR, NEVER_COUNTS)(partial(of_resource, "is_name", True))
row("resource.read", "", SELECTOR, NEVER_COUNTS)(partial(of_resource, "read", BODY))


def route(app, function, **once):
    """Declare a plain route, which is under `once` if that has options."""

    def blocking(req: func.HttpRequest) -> str:
        return function() or "Done."

    async def awaiting(req: func.HttpRequest) -> str:
        return await function() or "Done."

    respond = awaiting if is_async(function) else blocking
    if once:
        respond = app.once("in", **{"identity": lambda _: "1", "caller": None, "in_doubt": "repeat"} | once)(respond)
    app.route("in")(respond)
    return lambda harness: harness.request("POST", "in", BODY)


def of_once(name, function, app, teams, returning):
    return route(app, function, **{name: returning("1")})


def do_nothing(): ...


async def await_nothing(): ...


row("", "plain route", THREAD, LOOP)(lambda app, teams, returning: route(app, returning(None)))
row("", "once function", THREAD, LOOP)(lambda app, teams, returning: route(app, returning(None), caller=None))
row("once.caller", "of an async function", THREAD, LOOP)(partial(of_once, "caller", await_nothing))
row("once.caller", "of a def function", THREAD, NEVER_COUNTS)(partial(of_once, "caller", do_nothing))
for name in ("identity", "fingerprint"):
    row(f"once.{name}", "of an async function", LOOP, NEVER_COUNTS)(partial(of_once, name, await_nothing))
    row(f"once.{name}", "of a def function", THREAD, NEVER_COUNTS)(partial(of_once, name, do_nothing))
