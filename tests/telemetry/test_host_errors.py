"""The host exports what a generated function raises, so that has no text of the app's exceptions by default."""

import asyncio
import json
import sys
import traceback
from datetime import timedelta
from unittest.mock import AsyncMock

import pytest

from shared.app.function_builders import function_of
from shared.app.wiring import triggers
from shared.app.wiring.host_errors import InvocationFailed
from shared.idempotency import TransientFailure
from shared.idempotency.diagnostics.exception_text import SETTING
from shared.idempotency.diagnostics.mistakes import LikelyMistake
from shared.telemetry.ends import text_of
from shared.testing.calls import INVOCATION, Invocation

from .every_function import arguments_for
from .failing_apps import CASES, MARK, Bug, consumer, fail, harness_for, succeeds

HTTP = ("route", "webhook", "Event Grid")
RAISING = [case for case in CASES if not case.startswith((*HTTP, "once"))]


@pytest.fixture(autouse=True)
def _default_setting(monkeypatch):
    monkeypatch.delenv(SETTING, raising=False)


def raised_to_host(declare, name=None, deliveries=1):
    """Call the app's first generated function, or the one with this name, and return its last exception."""
    sandbox = harness_for(declare)[0]._sandbox
    functions = map(function_of, triggers.functions_for(sandbox._runtime))
    function = next(function for function in functions if name in (None, function.get_user_function().__name__))
    arguments = arguments_for(function, json.dumps({"n": 1, "card": MARK}).encode(), settlement=AsyncMock())

    async def call():
        INVOCATION.set(Invocation())
        await function.get_user_function()(*arguments)

    for _ in range(deliveries):
        error = sandbox.run(call()).exception()
        sandbox.clock.advance_to(sandbox.clock.now() + timedelta(minutes=20))
    sandbox.close()
    return error


def exported(error):
    return "".join(traceback.format_exception(error)) if error else ""


@pytest.mark.parametrize("case", RAISING)
def test_the_host_never_gets_the_text_of_the_apps_exception(case, monkeypatch):
    monkeypatch.setattr(Bug, "count", 0)
    error = raised_to_host(CASES[case], deliveries=2 if "look-up" in case else 1)
    assert Bug.count > 0
    assert MARK not in exported(error)


@pytest.mark.parametrize("case", ["queue", "subscription", "session", "hub", "latest state", "timer", "timer, due"])
def test_the_host_gets_the_class_and_line_and_no_chained_exception(case):
    error = raised_to_host(CASES[case])
    assert "Bug in tests.telemetry.failing_apps.fail, line" in str(error)
    assert (error.__cause__, error.__context__) == (None, None)


def test_the_setting_passes_the_original_to_the_host(monkeypatch):
    monkeypatch.setenv(SETTING, "true")
    assert isinstance(raised_to_host(CASES["queue"]), Bug)


def test_a_maintenance_timer_is_covered(monkeypatch):
    monkeypatch.setattr(triggers, "purge_copies", fail)
    assert isinstance(raised_to_host(CASES["queue"], "purge_copies"), InvocationFailed)


async def converts(message: dict, work):
    int(message["card"])


async def wraps(message: dict, work):
    try:
        int(message["card"])
    except ValueError as error:
        raise TransientFailure(f"Cannot read {message['card']}.") from error


async def groups(message: dict, work):
    raise ExceptionGroup("invalid fields", [ValueError(message["card"])])


async def exits(message: dict, work):
    sys.exit(message["card"])


async def annotates(message: dict, work):
    try:
        await work.effect("undeclared", asyncio.sleep, request=message)
    except Exception as error:
        error.add_note(message["card"])
        raise


@pytest.mark.parametrize(
    "declare",
    [
        *(consumer("queue", handler) for handler in (converts, wraps, groups, exits, annotates)),
        consumer("queue", succeeds, parse=lambda delivery: int(delivery.body)),
    ],
)
def test_no_chained_exception_or_note_quotes_the_message(declare):
    error = raised_to_host(declare)
    assert isinstance(error, InvocationFailed)
    assert MARK not in exported(error)


async def changes_after_write(message: dict, work):
    document = {"id": "a", "n": 1}
    work.upsert(document)
    document["n"] = 2


async def awaits_a_write(message: dict, work):
    await work.upsert({"id": "a"})


async def forgets_await(message: dict, work):
    work.get("a")


def test_an_error_of_the_library_reaches_the_host_unchanged_and_the_log_with_its_text():
    error = raised_to_host(consumer("queue", changes_after_write))
    assert isinstance(error, LikelyMistake)
    assert text_of(error) == f"LikelyMistake: {error}"


@pytest.mark.parametrize(
    ("declare", "text"),
    [
        (consumer("queue", awaits_a_write), "without `await`"),
        (consumer("queue", forgets_await), "never awaited"),
        (consumer("queue", exits), "sys.exit()"),
        (CASES["queue, transient"], "declared as transient"),
    ],
)
def test_the_librarys_text_survives_beside_the_apps_exception(declare, text):
    error = raised_to_host(declare)
    assert text in str(error)
    assert text in text_of(getattr(error, "original", error))


async def test_the_harness_raises_the_original_of_a_generated_function(monkeypatch):
    def declare(app):
        app.openapi()

    monkeypatch.setattr(triggers, "openapi_document", fail)
    with pytest.raises(Bug):
        await harness_for(declare)[0].request("GET", "openapi.json")
