"""The terminal of `dev` shows the original exception once, whichever code raised it and however it is retried."""

import itertools
import logging
import traceback
from contextvars import ContextVar
from dataclasses import replace
from datetime import timedelta
from types import SimpleNamespace

import pytest

from local.host.interactive import _Formatter
from local.host.wire import Result
from shared.idempotency import (
    Delivery,
    Effect,
    Holding,
    InboxMarker,
    NotPerformed,
    Occurrence,
    Processed,
    Rejected,
    RetentionWindow,
    TransientFailure,
    Uncertain,
)
from shared.idempotency.diagnostics.exception_text import SETTING
from shared.stores.memory import MemoryStore
from shared.telemetry import tracebacks
from shared.testing.fakes import sandbox
from tests.app.once.triggers import TRIGGERS
from tests.support.consumers import build_consumer
from tests.support.listening import Listener, retrying

from .failing_apps import CASES, KINDS, MARK, Bug, consumer, fail, fail_async, fails_in_thread, harness_for, protected

RETRYING = Holding(seconds=10)
REJECTING = Holding(seconds=10, longest=timedelta(seconds=1))


class Outage(TransientFailure):
    pass


def converted_to(kind):
    def convert(*_):
        try:
            fail()
        except Bug as error:
            raise kind("The provider has failed.") from error

    return convert


def calling(function):
    async def call(_):
        function()

    return lambda work: work.effect("call", call, request=None)


def running(code, kind):
    """Return an async handler for this kind of consumer that awaits `code(work)`."""
    message_type = Occurrence if kind == "timer" else dict

    async def handler(message: message_type, work):
        await code(work)

    return handler


def time_out(*_):
    raise TransientFailure("The provider did not respond.")


def effect_fails_in_thread(message: dict, work):
    work.effect("call", fail, request=message)


def effect(**options):
    return {"effects": [Effect(name="call", **options)]}


CODE = {
    "handler": (fail, {}),
    "handler, converted": (converted_to(Outage), {}),
    "effect": (calling(fail), effect()),
    "effect with keys": (calling(fail), effect(keys_honoured_for=timedelta(days=1))),
    "effect, not performed": (calling(converted_to(NotPerformed)), effect()),
    "effect, uncertain": (calling(converted_to(Uncertain)), effect()),
    "repeatable effect, uncertain": (calling(converted_to(Uncertain)), effect(repeatable=True)),
    "look-up": (calling(time_out), effect(look_up=fail_async, deadline=timedelta(seconds=1))),
}
DECLARED = {"undeclared": {}, "transient": {"transient": [Bug]}}
TABLE = {
    "latest state": CASES["latest state"],
    **{
        f"queue, {handler.__name__}, {declared}": consumer("queue", handler, **effect(), **transient)
        for handler in (fails_in_thread, effect_fails_in_thread)
        for declared, transient in DECLARED.items()
    },
    **{
        f"{kind}, {name}, {declared}": consumer(kind, running(code, kind), **options, **transient)
        for kind in KINDS.keys() - {"latest state"}
        for name, (code, options) in CODE.items()
        for declared, transient in DECLARED.items()
    },
    **{f"once, {kind}": protected(kind) for kind in TRIGGERS},
    **{f"once, {kind}, converted": protected(kind, converted_to(NotPerformed)) for kind in TRIGGERS},
    **{case: CASES[case] for case in ("once, stop_on_error", "once, identity")},
}


class Terminal(logging.Handler):
    """Passes the app's records and the failed invocations through the formatter of the local host."""

    def __init__(self):
        super().__init__()
        self.entries = []
        self.invocation = ""
        self._host = _Formatter()

    def emit(self, record):
        log = SimpleNamespace(logger=record.name, message=self.format(record), invocation_id=self.invocation)
        self._show(levelno=record.levelno, app_log=log)

    def invocation_failed(self, error):
        text = f"{type(error).__name__}: {error}"
        result = Result(self.invocation, text, "".join(traceback.format_exception(error)))
        self._show(levelno=logging.ERROR, failed_invocation=("function", result))

    def times_shown(self, text):
        """Count the entries that have the text. A traceback and its heading are one entry."""
        return sum(text in entry for entry in self.entries)

    def _show(self, **fields):
        record = logging.makeLogRecord(fields)
        if self._host.filter(record):
            self.entries.append(self._host.format(record))


@pytest.fixture
def terminal(monkeypatch):
    """Make the harness log as the worker of `dev` does."""
    hook = Listener().telemetry.hook
    monkeypatch.setattr("shared.testing.harness.RejectionLog", lambda: hook)
    monkeypatch.setattr(sandbox.Sandbox, "_observe", staticmethod(hook))
    monkeypatch.setattr(sandbox, "ERROR_REPORTER", ContextVar("unused"))
    monkeypatch.setenv(SETTING, "true")
    tracebacks._log_once.cache_clear()

    terminal = Terminal()
    monkeypatch.setattr(logging.getLogger("idempotency"), "handlers", [terminal])
    return terminal


@pytest.mark.parametrize(
    ("case", "holding"),
    [*((case, RETRYING) for case in sorted(TABLE)), *((case, REJECTING) for case in TABLE if case.startswith("hub"))],
    ids=lambda value: {RETRYING: "retried", REJECTING: "rejected"}.get(value, value),
)
async def test_the_original_exception_is_shown_once(terminal, monkeypatch, case, holding):
    monkeypatch.setattr(sandbox, "_FAIL_FAST", holding)
    harness, deliver = harness_for(TABLE[case])

    for invocation in ("first", "second"):
        terminal.invocation = invocation
        try:
            await deliver(harness)
        except Exception as error:  # noqa: BLE001
            terminal.invocation_failed(error)
        await harness.advance(timedelta(minutes=3))

    assert terminal.times_shown(MARK) == 1
    assert terminal.times_shown(", in fail\n") == 1


@pytest.mark.parametrize("case", ["route, respond", "route, caller", "webhook, verify", "webhook, handshake"])
async def test_a_requests_exception_outside_the_handler_is_shown_once(terminal, case):
    harness, deliver = harness_for(CASES[case])
    await deliver(harness)
    assert terminal.times_shown(MARK) == 1


async def test_a_cosmos_error_is_shown_once_and_without_its_carriage_return(terminal):
    tries = itertools.count()

    def query(_):
        raise ValueError(f"Syntax error.\r\nActivityId: {next(tries)}")

    harness, deliver = harness_for(consumer("route", running(query, "route"), transient=[ValueError]))
    await deliver(harness)

    assert next(tries) > 1
    assert terminal.times_shown("Syntax error.") == 1
    assert terminal.times_shown("\r") == 0


async def test_an_event_that_is_rejected_after_its_only_try_has_its_exception_shown(terminal):
    async def handler(message, work):
        if message != b"good":
            raise ValueError(message.decode())

    hub = build_consumer(
        name="in",
        store=MemoryStore(partition_property="p"),
        parse=lambda delivery: delivery.body,
        partition=lambda _: "p",
        handler=handler,
        placement=InboxMarker(RetentionWindow(86_400)),
        stream=True,
        holding=Holding(seconds=0, tries=1),
        hook=Listener().telemetry.hook,
    )
    batch = [Delivery(source="in", message_id=text, body=text.encode()) for text in ("first", "second", "good")]
    outcomes = await hub.consume_all(batch)

    assert [type(outcome) for outcome in outcomes] == [Rejected, Rejected, Processed]
    assert terminal.times_shown("ValueError: first") == 1
    assert terminal.times_shown("ValueError: second") == 1


async def test_a_transient_exception_of_the_reconciling_timers_look_up_is_shown_once(terminal):
    def crash():
        raise KeyError

    declare = consumer("queue", running(calling(crash), "queue"), transient=[Bug], **effect(look_up=fail_async))
    harness, deliver = harness_for(declare)
    with pytest.raises(KeyError):
        await deliver(harness)
    assert terminal.times_shown(MARK) == 0

    for _ in range(2):
        await harness.advance(timedelta(minutes=10))
        harness._sandbox.run(harness._sandbox._runtime.reconcile()).result()

    assert terminal.times_shown("a look-up raised an exception") == 1
    assert terminal.times_shown(MARK) == 1


async def test_the_cause_of_a_database_outage_is_not_blamed_on_the_handler(terminal):
    outage = TransientFailure("A Cosmos DB read failed.")
    outage.__cause__ = ConnectionError()
    tracebacks.tell(replace(retrying(), cause=outage))
    assert terminal.entries == []
