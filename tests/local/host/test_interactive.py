"""The terminal of `dev` shows the library's log lines without their keys, and does not repeat a cause."""

import logging
from dataclasses import replace
from types import SimpleNamespace

from local.host.interactive import _Formatter
from shared.telemetry import logs
from tests.support import examples
from tests.support.listening import held, raised, retrying


def test_a_cause_is_shown_once_a_minute_for_each_message(caplog):
    formatter = _Formatter()

    def shown(event, second):
        logs.tell(event)
        record = logging.makeLogRecord({"levelno": logging.INFO, "created": 1e9 + second})
        record.app_log = SimpleNamespace(logger="idempotency", message=caplog.messages[-1], invocation_id="i")
        return formatter.format(record).partition(" ")[2] if formatter.filter(record) else None

    first = retrying(examples.delivery(message_id='a "b"', attempt=1))
    bug = replace(first, cause=raised("secret"))
    assert shown(first, 0) == r'place_order: retrying "a \"b\"" (attempt 1) in 0.50 s: "TransientFailure: 503"'
    for event, second, is_shown in (
        (replace(first, delay=2), 1, False),
        (replace(first, released=True), 2, False),
        (retrying(examples.delivery(message_id="other")), 3, True),
        (bug, 4, True),
        (replace(held(), delivery=first.delivery, error=bug.cause), 5, False),
        (first, 59, False),
        (first, 60, True),
    ):
        assert bool(shown(event, second)) == is_shown, second
