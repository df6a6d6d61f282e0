"""The text of an exception from the app's code may quote a message, so by default no log record has it."""

import gc
import logging
from contextlib import suppress
from contextvars import ContextVar
from datetime import timedelta

import pytest

from shared.idempotency import Holding, Refused, TransientFailure
from shared.idempotency.diagnostics.exception_text import SETTING
from shared.telemetry import tracebacks
from shared.telemetry.ends import failed_at
from shared.telemetry.harmless import call_logging_errors
from shared.testing.fakes import sandbox
from tests.support.listening import Listener

from .failing_apps import CASES, KINDS, MARK, Bug, consumer, fail, harness_for, protected, succeeds

HOLDINGS = (Holding(seconds=10), Holding(seconds=10, longest=timedelta(seconds=1)))
"""Both retry a failing message. The first then has it redelivered, and the second rejects it."""


@pytest.fixture
def log_of(monkeypatch, caplog):
    """Return a function that delivers a message repeatedly, and returns all that the log records contain.

    The harness is made to retry and to log as a deployed app does.
    """
    hook = Listener().telemetry.hook
    monkeypatch.setattr(sandbox.Sandbox, "_observe", staticmethod(hook))
    monkeypatch.setattr(sandbox, "ERROR_REPORTER", ContextVar("unused"))
    monkeypatch.setattr("shared.testing.harness.RejectionLog", lambda: hook)
    monkeypatch.setattr(Bug, "count", 0)
    monkeypatch.delenv(SETTING, raising=False)
    tracebacks._log_once.cache_clear()
    caplog.set_level(logging.DEBUG, "idempotency")

    async def run(declare):
        for holding in HOLDINGS:
            monkeypatch.setattr(sandbox, "_FAIL_FAST", holding)
            harness, deliver = harness_for(declare)
            for _ in range(2):
                with suppress(Exception):  # The host gets these.
                    await deliver(harness)
                await harness.advance(timedelta(minutes=20))

        gc.collect(1)  # asyncio logs the exception of a task that nobody has awaited.
        return caplog.text + "".join(str(vars(record)) for record in caplog.records)

    return run


@pytest.mark.parametrize("case", CASES)
async def test_no_record_has_the_text_of_an_unexpected_exception(log_of, case):
    log = await log_of(CASES[case])
    assert Bug.count > 0
    assert MARK not in log


@pytest.mark.parametrize("case", [*KINDS, "route, respond", "route, caller", "webhook, verify", "once, Event Grid"])
@pytest.mark.parametrize(("setting", "expected"), [("false", "Bug"), ("true", MARK)])
async def test_the_class_is_always_logged_and_the_setting_adds_the_text(log_of, monkeypatch, case, setting, expected):
    monkeypatch.setenv(SETTING, setting)
    assert expected in await log_of(CASES[case])


def raising(error):
    async def handler(message: dict, work):
        raise error

    return handler


@pytest.mark.parametrize(
    ("declare", "text"),
    [
        (consumer("route", raising(Refused("The wallet is closed."))), "The wallet is closed."),
        (consumer("route", raising(TransientFailure("The bank is down."))), "The bank is down."),
        (consumer("webhook", succeeds, handshake=lambda _: "hello"), "handshake= returned str"),
        (protected("Service Bus", identity=lambda _: object()), "must consist of str"),
    ],
)
async def test_rejections_transient_failures_and_the_librarys_errors_keep_their_text(log_of, declare, text):
    assert text in await log_of(declare)


async def test_the_error_of_a_built_in_function_is_not_taken_for_the_librarys(log_of):
    def declare(app):
        work = app.once("work", identity=int, fingerprint="content", in_doubt="repeat")(lambda message: None)
        return lambda harness: harness.call(work, MARK)

    log = await log_of(declare)
    assert "ValueError" in log
    assert MARK not in log


def test_a_failure_of_telemetry_is_logged_without_the_exception_that_it_was_to_report(caplog):
    try:
        fail()
    except Bug:
        call_logging_errors(int, "x")

    assert "Telemetry failed" in caplog.text
    assert MARK not in caplog.text


@pytest.mark.parametrize("case", ["queue", "hub", "session"])
async def test_the_deliveries_of_these_tests_reach_the_rejection(log_of, case):
    assert "Fix the handler or the message" in await log_of(CASES[case])


@pytest.mark.parametrize("case", ["route, respond", "route, caller", "webhook, verify", "webhook, handshake"])
async def test_the_harness_raises_the_exception_behind_a_500(case):
    harness, deliver = harness_for(CASES[case])
    with pytest.raises(Bug):
        await deliver(harness)


@pytest.mark.parametrize(
    ("kind", "has_place"), [(KeyError, True), (TransientFailure, False), (KeyboardInterrupt, False)]
)
def test_only_an_unexpected_exception_is_blamed_on_a_line(kind, has_place):
    with pytest.raises(kind) as raised:
        raise kind("Stopped.")
    assert bool(failed_at(raised.value)) is has_place
