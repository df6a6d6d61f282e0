"""The tracebacks and debug lines that the host shows under `dev`."""

import asyncio
import json
import logging
import traceback

import pytest

from local.host.faults import Faults
from local.host.worker import debug_logging


def reported(function, *arguments):
    """Run `function` below asyncio's frames, and return its exception as the worker reports it."""

    async def call():
        return await asyncio.to_thread(function, *arguments)

    try:
        asyncio.run(call())
    except Exception as error:  # noqa: BLE001
        frames = error.__traceback__.tb_next  # without this function
        while frames and frames.tb_frame.f_code.co_name != "call":
            frames = frames.tb_next
        return "f failed\n" + "".join(traceback.format_exception(type(error), error, frames.tb_next))
    raise AssertionError


def parse(text):
    return json.loads(text)["a\nb"]


def wrapped(text):
    try:
        parse(text)
    except ValueError as error:
        raise RuntimeError(f"first line\n{text}") from error


def grouped(text):
    try:
        parse(text)
    except ValueError as error:
        raise ExceptionGroup("several", [error]) from None


def test_a_traceback_starts_in_the_apps_code_and_keeps_the_frames_below():
    summary, heading, first, *rest = Faults().shortened(reported(parse, "x")).splitlines()
    assert summary.startswith("f failed: json.decoder.JSONDecodeError: Expecting value")
    assert summary.endswith(f"(test_faults.py, line {parse.__code__.co_firstlineno + 1})")
    assert (heading, first.endswith("in parse")) == ("Traceback (most recent call last):", True)
    assert any(each.endswith("in raw_decode") for each in rest)


@pytest.mark.parametrize("function", [parse, wrapped, grouped])
def test_the_same_fault_with_other_text_is_one_line(function):
    faults = Faults()
    first, second = (faults.shortened(reported(function, text)) for text in ("x", "[1,"))
    assert "JSONDecodeError" in first.partition("\n")[2]
    assert "thread.py" not in first
    assert "\n" not in second


def test_another_type_or_another_line_is_another_fault():
    faults = Faults()
    texts = [faults.shortened(reported(*each)) for each in ((parse, "x"), (parse, "{}"), (wrapped, "x"))]
    assert all("Traceback" in each for each in texts)
    assert "direct cause" in texts[2]


def test_a_fault_outside_the_apps_code_keeps_every_frame_once():
    faults, text = Faults(), reported(json.loads, "x")
    assert faults.shortened(text).partition("\n")[2] == text.partition("\n")[2].rstrip()
    assert "\n" not in faults.shortened(text)


@pytest.mark.parametrize("text", ["", "one line", "two\nlines", "cut\nTraceback (most recent call last):"])
def test_other_text_is_unchanged(text):
    assert Faults().shortened(text) == text


def test_a_long_exception_text_is_cut_in_the_summary():
    assert len(Faults().shortened(reported({}.__getitem__, "x" * 10_000)).partition("\n")[0]) < 400


def test_a_packages_debug_lines_are_shown_only_if_the_app_sets_its_level(monkeypatch, caplog):
    for name in ("", "asked", "asyncio", "azure", "azure_functions_runtime", "opentelemetry", "urllib3"):
        caplog.set_level(logging.DEBUG if name == "asked" else logging.NOTSET, name)  # restored after the test
    monkeypatch.setenv(debug_logging.SETTING, "1")
    debug_logging.configure(handler := logging.Handler())

    def is_shown(name, file):
        return bool(handler.filter(logging.LogRecord(name, logging.DEBUG, file, 1, "", (), None)))

    package = "/venv/site-packages/package.py"
    assert [is_shown("mine", __file__), is_shown("other", package), is_shown("asked.a", package)] == [True, False, True]
    assert not logging.getLogger("urllib3.connectionpool").isEnabledFor(logging.DEBUG)
