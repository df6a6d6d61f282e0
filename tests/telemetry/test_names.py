"""Checks that the tables in docs/reference/telemetry.md list exactly the names that the code emits."""

import dataclasses
import logging
import re
from contextlib import suppress
from pathlib import Path

from shared.idempotency import (
    ClaimLeft,
    Delivery,
    Doubtful,
    Event,
    OutboxParked,
    OutboxSent,
    OutboxWaiting,
    Parked,
    Reason,
    Rejected,
    RelayRetrying,
    SendRefusal,
    SettlementFailed,
    TimerChecked,
)
from shared.idempotency.errors import Contended, Unresolved
from shared.operations.audit.log import log
from shared.stores.errors import PartitionFull
from shared.telemetry.causes import CauseLog
from shared.telemetry.ends import End, cause_of, fault_in, those_behind, waits_for
from shared.transports.observation import Observe
from tests.support import examples
from tests.support.listening import (
    KEY,
    OUTBOX_ID,
    Listener,
    claim_left,
    ended,
    everything,
    held,
    line_broken,
    relay_retrying,
    retrying,
    unsent,
)

PAGE = (Path(__file__).parents[2] / "docs" / "reference" / "telemetry.md").read_text()
MESSAGE_FIELDS = PAGE.partition("The *message fields* are ")[2].partition("\n")[0]
_STANDARD_FIELDS = set(vars(logging.makeLogRecord({}))) | {"message"}
_BACKGROUND_EVENTS = OutboxSent | OutboxParked | OutboxWaiting | RelayRetrying | ClaimLeft | TimerChecked
# The allowed metric attributes. Each has few distinct values, and none identifies a message.
ALLOWED_ATTRIBUTES = {
    *("consumer", "outcome", "reason", "operation", "container", "status", "cause", "source", "settlement", "fault"),
    *("destination", "refusal", "sentBy", "effect", "how", "waitsFor", "thoseBehind", "state"),
}


def section(title: str) -> list[list[str]]:
    """Return the cells of each table row under a heading, without the header rows."""
    body = PAGE.partition(f"## {title}\n")[2].partition("\n## ")[0]
    rows = [line.strip("|").split("|") for line in body.splitlines() if line.startswith("| `")]
    return [[cell.strip() for cell in row] for row in rows]


def names(cell: str) -> set[str]:
    """Return the names that a table cell puts in backticks, or refers to as the message fields."""
    expanded = cell.replace("the message fields", MESSAGE_FIELDS)
    return set(re.findall(r"`([^`]+)`", expanded))


def emit_everything() -> tuple[Listener, list[logging.LogRecord]]:
    """Emit every kind of event in every kind of invocation, and return the listener and the log records."""
    listener = Listener()
    records: list[logging.LogRecord] = []
    handler = logging.Handler()
    handler.emit = records.append  # type: ignore[method-assign]
    logger = logging.getLogger("idempotency")
    level = logger.level
    logger.addHandler(handler)
    logger.setLevel(logging.DEBUG)
    try:
        background_events = [event for event in everything() if isinstance(event, _BACKGROUND_EVENTS)]
        delivery_events = [event for event in everything() if not isinstance(event, _BACKGROUND_EVENTS)]
        for event in delivery_events:
            delivery = getattr(event, "delivery", examples.delivery(correlation_id="c-9"))
            emit_in_invocation(listener, listener.telemetry.message, delivery, event)
            emit_in_invocation(listener, listener.telemetry.request, delivery, event)
        batch = [examples.delivery(message_id=f"m-{n}") for n in range(2)]
        for observe in (listener.telemetry.batch, listener.telemetry.request):
            with observe("record_movement", "stock-movements", batch):
                for event in delivery_events:
                    listener.telemetry.hook(event)
        with suppress(KeyError), listener.telemetry.page("orders", [unsent()]):
            for event in background_events:
                listener.telemetry.hook(event)
            raise KeyError("secret")
        with suppress(KeyError), CauseLog("relay", container="orders"):
            raise KeyError("secret")
        with suppress(KeyError), CauseLog("close_day", consumer="daily", part=lambda: "due="):
            raise KeyError("secret")
        with CauseLog("close_day", consumer="daily", part=lambda: "due="):
            pass
        log("ann@example.org", "Resubmitted", "place_order:17", "1001/placed", "The shop has mended it.")
    finally:
        logger.removeHandler(handler)
        logger.setLevel(level)
    return listener, records


def emit_in_invocation(listener: Listener, observe: Observe, delivery: Delivery, event: Event) -> None:
    """Emit `event` inside an invocation that then raises.

    A `SettlementFailed` or `Parked` event follows a delivery's outcome, so a rejection is emitted before it.
    """
    with suppress(KeyError), observe("place_order", "orders", [delivery]):
        if isinstance(event, SettlementFailed | Parked):
            listener.telemetry.hook(ended(Rejected(Reason.MALFORMED, "why"), delivery=delivery))
        listener.telemetry.hook(event)
        raise KeyError("secret")


def test_metric_names_kinds_units_and_attributes_match_the_reference() -> None:
    listener, _ = emit_everything()
    units = listener.units()
    attributes = {
        name: {attribute for point in points for attribute in point.attributes}
        for name, points in listener.metrics().items()
    }
    written = {
        name.strip("`"): (kind, unit, names(attributes))
        for name, kind, unit, attributes, _ in (row for row in section("Metrics") if len(row) == 5)
    }
    assert {name: (*units[name], attributes[name]) for name in units} == written


def test_metrics_use_only_the_allowed_attributes() -> None:
    """docs/reference/telemetry.md must list each attribute, and no value may be a message id, key or partition."""
    listener, _ = emit_everything()
    points = [point for series in listener.metrics().values() for point in series]
    assert {name for point in points for name in point.attributes} == ALLOWED_ATTRIBUTES
    assert {row[0].strip("`") for row in section("Metrics") if len(row) == 2} == ALLOWED_ATTRIBUTES
    values = {str(value) for point in points for value in point.attributes.values()}
    assert values.isdisjoint({"1001/placed", "1001", KEY, "c-9", OUTBOX_ID})


def test_metric_attribute_values_match_the_reference() -> None:
    values = {row[0].strip("`"): names(row[1]) for row in section("Metrics") if len(row) == 2}
    assert values["outcome"] == {end.value for end in End}
    assert values["reason"] == {reason.value for reason in Reason}
    causes = [
        dataclasses.replace(retrying(), cause=cause)
        for cause in (retrying().cause, Doubtful(""), PartitionFull(""), Contended(""), Unresolved(""), KeyError())
    ]
    refused = relay_retrying(OSError(), SendRefusal.NOT_ALLOWED)
    assert values["cause"] == {*(cause_of(event) for event in causes), cause_of(refused)}
    assert values["refusal"] == {refusal.value for refusal in SendRefusal}
    assert values["sentBy"] == {"feed", "sweep", "consumer"}
    assert values["fault"] == {fault_in(held(others_got_through=others)) for others in (False, True)}
    assert values["operation"] == {*("read", "read_many", "find", "bookmark", "commit", "unsent", "claimedUntil")}
    assert values["settlement"] == {"complete", "dead_letter", "abandon", "renew_session"}
    assert values["thoseBehind"] == {those_behind(line_broken(stopped=stopped)) for stopped in (True, False)}
    assert values["how"] == {"performed", "found"}
    assert values["waitsFor"] == {waits_for(claim_left(needs_a_person=needed)) for needed in (False, True)}


def test_log_events_levels_and_fields_match_the_reference() -> None:
    _, records = emit_everything()
    found: dict[str, set[str]] = {}
    for record in records:
        fields = {name for name in vars(record) if name not in _STANDARD_FIELDS}
        found.setdefault(vars(record)["event"], set()).update(fields - {"event"})
    rows = {row[0].strip("`"): row for row in section("Log lines") if len(row) == 3}
    assert found == {event: names(row[2]) for event, row in rows.items()}
    levels = {"debug": logging.DEBUG, "information": logging.INFO, "warning": logging.WARNING, "error": logging.ERROR}
    for event, row in rows.items():
        logged_levels = {record.levelno for record in records if vars(record)["event"] == event}
        assert logged_levels == {levels[word] for word in re.findall(r"debug|information|warning|error", row[1])}


def test_the_reference_explains_exactly_the_log_fields_that_it_lists() -> None:
    rows = section("Log lines")
    used = {name for row in rows if len(row) == 3 for name in names(row[2])} | {"event"}
    assert used == {name for row in rows if len(row) == 2 for name in names(row[0])}


def test_span_names_kinds_and_attributes_match_the_reference() -> None:
    listener, _ = emit_everything()
    rows = [row for row in section("Traces") if len(row) == 4]
    first_words = {names(name).pop().partition(" ")[0] for name, *_ in rows}
    found: dict[tuple[str, str], set[str]] = {}
    for span in listener.spans():
        first = span.name.partition(" ")[0]
        row = first if first in first_words else "<operation>"
        found.setdefault((row, span.kind.name.lower()), set()).update(span.attributes or {})
    assert found == {
        (names(name).pop().partition(" ")[0], kind): names(attributes) for name, kind, _, attributes in rows
    }
    assert {span.name for span in listener.spans()} == {
        "process orders",
        "process stock-movements",
        *(f"{operation} orders" for operation in ("read", "read_many", "commit", "unsent", "claimedUntil")),
        "effect charge",
        "relay orders",
    }
    assert [row[0] for row in rows] == [
        "`process <queue or hub>`",
        "`process <route>`",
        "`<operation> <container>`",
        "`effect <name>`",
        "`relay <container>`",
    ]
