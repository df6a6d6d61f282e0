"""Tests the handlers in docs/producers.md with concurrent messages and duplicates in each producer's own format."""

import asyncio
import hmac
import json
from itertools import product

import pytest

from shared.testing import Harness

from .pages import load

COPIES = list(product(range(3), range(2)))
"""The (message number, copy number) pairs for sending three messages twice each."""


@pytest.fixture
def harness():
    return Harness(load("producers.md").app, settings={"StripeSecret": "secret", "GitHubSecret": "secret"})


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


def debezium(harness, n, copy, amount=5, row="a"):
    rows = {"before": None, "after": None, "before" if n == 2 else "after": {"id": row, "stock": amount}}
    body = rows | {"op": "cud"[n], "source": {"lsn": 2**60 + n}, "ts_ms": copy, "ts_ns": copy}
    return harness.send("debezium", body, message_id=None)


def iot_hub(harness, n, copy, amount=5, row="a"):
    system = {"iothub-connection-device-id": row, "iothub-enqueuedtime": copy}
    return harness.send("telemetry", {"pulses": amount}, message_id=str(n), system_properties=system)


def event_grid(harness, n, copy, amount=5):
    event = {"id": f"e{n}", "subject": "/blobs/a", "data": {"url": "a", "contentLength": amount}}
    own_schema = {"topic": "/storage", "eventType": "BlobCreated", "eventTime": "2026-01-31T12:00:00Z"}
    cloud_event = {"source": "/storage", "type": "BlobCreated", "specversion": "1.0"}
    return harness.request("POST", "events/blobs", [event | (cloud_event if copy else own_schema)])


def stripe(harness, n, copy, amount=5, secret=b"secret"):
    data = {"object": {"customer": "a", "amount_paid": amount}}
    body = json.dumps({"id": f"evt_{n}", "type": "invoice.paid", "pending_webhooks": copy, "data": data}).encode()
    now = int(harness.now.timestamp())
    signature = hmac.digest(secret, b"%d.%b" % (now, body), "sha256").hex()
    return harness.request("POST", "events/stripe", body, headers={"Stripe-Signature": f"t={now},v1={signature}"})


def github(harness, n, copy, amount=5, secret=b"secret"):
    body = json.dumps({"repository": {"full_name": "a"}, "commits": [{}] * amount}).encode()
    signature = "sha256=" + hmac.digest(secret, body, "sha256").hex()
    headers = {"X-GitHub-Delivery": f"d{n}", "X-GitHub-Event": "push", "X-Hub-Signature-256": signature}
    return harness.request("POST", "events/github", body, headers=headers)


@pytest.mark.parametrize("send", [masstransit, nservicebus, debezium, iot_hub, event_grid, stripe, github])
async def test_copies_count_once_and_a_reused_id_is_rejected(harness, send):
    await asyncio.gather(*(send(harness, n, copy) for n, copy in COPIES))
    assert harness.rejected() == []
    await send(harness, 0, 0, amount=6)
    assert [each.reason for each in harness.rejected()] == ["FingerprintMismatch"]
    assert [each["value"] for each in await harness.documents("totals")] == [3 if send is debezium else 15]


@pytest.mark.parametrize("send", [debezium, iot_hub])
async def test_different_rows_or_devices_can_use_the_same_sequence_number(harness, send):
    await asyncio.gather(send(harness, 0, 0), send(harness, 0, 0, row="b"))
    assert sorted(each["owner"] for each in await harness.documents("totals")) == ["a", "b"]


@pytest.mark.parametrize("send", [stripe, github])
async def test_a_wrong_signature_does_not_use_up_the_id(harness, send):
    assert (await send(harness, 0, 0, amount=6, secret=b"other")).status_code == 401
    assert (await send(harness, 0, 0)).status_code == 204
    assert ([each["value"] for each in await harness.documents("totals")], harness.rejected()) == ([5], [])


async def test_a_missing_secret_makes_the_sender_retry():
    assert (await github(Harness(load("producers.md").app), 0, 0)).status_code == 503


async def test_both_event_grid_validation_handshakes_succeed(harness):
    response = await harness.request(
        "OPTIONS", "events/blobs", headers={"WebHook-Request-Origin": "eventgrid.azure.net"}
    )
    assert response.headers["WebHook-Allowed-Origin"] == "eventgrid.azure.net"
    body, headers = [{"data": {"validationCode": "c"}}], {"aeg-event-type": "SubscriptionValidation"}
    response = await harness.request("POST", "events/blobs", body, headers=headers)
    assert (response.status_code, response.json()) == (200, {"validationResponse": "c"})
