"""Tests the handlers in docs/producers.md with concurrent messages and duplicates in each producer's own format."""

import asyncio
import json
import logging
from itertools import product

import azure.functions as func
import pytest

from shared.testing import Harness

from .pages import load

COPIES = list(product(range(3), range(2)))
"""The (message number, copy number) pairs for sending three messages twice each."""


INVOICES = [{"invoiceId": f"i{n}", "customerId": "ab"[n % 2], "cents": 5, "note": "\u2028"} for n in range(3)]


@pytest.fixture
def harness():
    return Harness(load("producers.md").app)


def masstransit(harness, n, copy, amount=5):
    body = {
        "messageId": f"m{n}",
        "messageType": ["urn:message:Shop:OrderPlaced"],
        "message": {"customerId": "a", "cents": amount},
        "sentTime": f"2026-01-31T12:00:0{copy}Z",
        "host": {"processId": copy},
    }
    return harness.send("masstransit", body, message_id=f"{n}-{copy}", content_type="application/vnd.masstransit+json")


def nservicebus(harness, n, copy, amount=5):
    body = b'\xef\xbb\xbf{"CustomerId": "a", "Cents": %d}' % amount
    return harness.send("nservicebus", body, message_id=f"{n}-{copy}", properties={"NServiceBus.MessageId": f"m{n}"})


def postgres(harness, n, copy, amount=5, row="a", source=None):
    rows = {"before": None, "after": None, "before" if n == 2 else "after": {"id": row, "stock": amount}}
    body = rows | {"op": "cud"[n], "source": source or {"lsn": 2**60 + n}, "ts_ms": copy, "ts_ns": copy}
    return harness.send("debezium", body, message_id=None)


def mysql(harness, n, copy, amount=5, row="a"):
    return postgres(harness, n, copy, amount, row, {"file": "log.000001", "pos": 4 + n, "row": 0, "gtid": None})


def iot_hub(harness, n, copy, amount=5, row="a"):
    system = {"iothub-connection-device-id": row, "iothub-enqueuedtime": copy, "iothub-message-source": "Telemetry"}
    return harness.send("telemetry", {"pulses": amount}, message_id=str(n), system_properties=system)


def blob_event(n, copy, amount=5, type="Microsoft.Storage.BlobCreated"):
    event = {"id": f"e{n}", "subject": "/blobs/a", "data": {"url": "a", "contentLength": amount}}
    own_schema = {"topic": "/storage", "eventType": type, "eventTime": "2026-01-31T12:00:00Z"}
    cloud_event = {"source": "/storage", "type": type, "specversion": "1.0", "time": "2026-01-31T12:00:00Z"}
    return event | (cloud_event if copy else own_schema)


def event_grid(harness, n, copy, amount=5):
    deleted = blob_event(9, copy, type="Microsoft.Storage.BlobDeleted") | {"data": {}}
    return harness.send("blobs", [blob_event(n, copy, amount), deleted], message_id=None)


async def totals(harness):
    return [each["value"] for each in await harness.documents("totals") if "value" in each]


@pytest.mark.parametrize("send", [masstransit, nservicebus, postgres, mysql, iot_hub, event_grid])
async def test_copies_count_once_and_a_reused_id_is_rejected(harness, send):
    await asyncio.gather(*(send(harness, n, copy) for n, copy in COPIES))
    assert harness.rejected() == []
    await send(harness, 0, 0, amount=6)
    assert [each.reason for each in harness.rejected()] == ["FingerprintMismatch"]
    assert await totals(harness) == [3 if send in (postgres, mysql) else 15]


@pytest.mark.parametrize("send", [postgres, mysql, iot_hub])
async def test_different_rows_or_devices_can_use_the_same_sequence_number(harness, send):
    await asyncio.gather(send(harness, 0, 0), send(harness, 0, 0, row="b"))
    assert {each["owner"] for each in await harness.documents("totals")} == {"a", "b"}


async def test_debezium_snapshots_and_events_without_a_row_are_not_rejected(harness):
    for time, source in enumerate([{"lsn": 7}, {"lsn": None}, {"lsn": None}, {"file": "log.1", "pos": 4, "row": 0}]):
        row = {"op": "r", "after": {"id": 1, "stock": time}, "source": source, "ts_ms": time}
        assert type(await harness.send("debezium", row, message_id=None)).__name__ == "Processed"
    for op in "tm":
        await harness.send("debezium", {"op": op, "source": {"lsn": 8}}, message_id=None)
    assert harness.rejected() == []


async def test_iot_hub_notifications_and_telemetry_without_ids_are_not_rejected(harness):
    for source, body in [("twinChangeEvents", {"version": 2}), *[("Telemetry", {"pulses": 1})] * 2]:
        system = {"iothub-connection-device-id": "a", "iothub-message-source": source}
        await harness.send("telemetry", body, message_id=None, system_properties=system)
    assert (await totals(harness), harness.rejected()) == ([2], [])


async def test_each_record_of_an_array_or_of_json_lines_counts_once(harness):
    lines = "".join(json.dumps(each, ensure_ascii=False) + "\r\n" for each in INVOICES[1:])
    for body in (INVOICES[:2], b"\xef\xbb\xbf" + lines.encode(), [{"cents": 1}, INVOICES[0]], b"{"):
        await harness.send("exports", body, message_id=None)
    assert sorted(await totals(harness)) == [5, 10]
    assert [each.reason for each in harness.rejected()] == ["NoStableKey", "Malformed"]


@pytest.mark.parametrize(("count", "reasons"), [(99, []), (100, ["TooLarge"])])
async def test_one_body_can_publish_99_records(count, reasons):
    harness = Harness(load("producers.md").app, route=False)
    await harness.send("exports", [INVOICES[0] | {"invoiceId": n} for n in range(count)], message_id=None)
    assert [each.reason for each in harness.rejected()] == reasons


async def test_each_log_record_is_forwarded_once(caplog):
    caplog.set_level(logging.INFO)
    page = load("producers.md")
    harness = Harness(page.app)
    for body in ({"records": [{"n": n} for n in range(120)]}, {"records": [{"n": 0}, {"n": -1}]}, []):
        await harness.call(page.read_logs, func.EventHubEvent(body=json.dumps(body).encode()))
    assert (caplog.text.count("Forwarded a record"), caplog.text.count("has no records")) == (121, 1)
