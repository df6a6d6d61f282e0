"""Tests that webhooks process each event once, and return success only if it was processed or stored for review."""

import base64
import json
from typing import Any

import azure.functions as func
import pytest

from shared.idempotency import Create, Parked, Reason, TransientFailure
from tests.support.http_requests import problem_in, request
from tests.support.http_shop import Shop

STRUCTURED = "application/cloudevents+json; charset=utf-8"
BATCH = "application/cloudevents-batch+json"
DATA = {"orderId": "1001", "parcelId": "p-1", "shippedAt": "2026-01-31T12:00:00Z"}
ATTRIBUTES = {"specversion": "1.0", "type": "parcel.shipped", "source": "/carrier ä", "id": "1001/p-1"}


def event(parcel: str = "p-1", **data: Any) -> dict[str, Any]:
    return ATTRIBUTES | {"id": f"1001/{parcel}", "data": DATA | {"parcelId": parcel} | data}


def sent(content: object, content_type: str) -> func.HttpRequest:
    return request(json.dumps(content).encode(), headers={"Content-Type": content_type})


def binary() -> func.HttpRequest:
    """Return a request with a binary-mode CloudEvent, whose attributes are percent-encoded headers."""
    headers = {f"ce-{name}": value.replace(" ä", "%20%C3%A4") for name, value in ATTRIBUTES.items()}
    return request(json.dumps(DATA).encode(), headers=headers | {"Content-Type": "application/json"})


async def test_an_event_is_a_duplicate_in_every_mode() -> None:
    """The same CloudEvent is sent in four forms: structured, structured with Base64 data, binary and batched."""
    shop = Shop()
    coded = ATTRIBUTES | {"data_base64": base64.b64encode(json.dumps(DATA).encode()).decode()}
    for each in (sent(event(), STRUCTURED), sent(coded, STRUCTURED), binary(), sent([event(), event()], BATCH)):
        assert (await shop.tell(each)).status_code == 204
    assert shop.ends() == ["Processed", "Duplicate", "Duplicate", "Duplicate", "Duplicate"]
    assert shop.parked == []


async def test_a_cloud_event_that_mentions_an_event_time_is_not_taken_for_an_event_grid_event() -> None:
    shop = Shop()
    await shop.tell(sent(event() | {"comment": "eventTime"}, STRUCTURED))
    assert shop.ends() == ["Processed"]


async def test_rejected_events_are_parked_and_acknowledged() -> None:
    """The webhook stores rejected events and returns success, because a 400 makes Event Grid drop the whole batch."""
    shop = Shop()
    await shop.tell(sent(event(), STRUCTURED))
    batch = [event("p-2"), event(shippedAt="2026-02-01T12:00:00Z"), event("p-3", shippedAt="soon"), {"no": "event"}]
    assert (await shop.tell(sent(batch, BATCH))).status_code == 204
    assert [each.reason for each in shop.parked] == [
        Reason.FINGERPRINT_MISMATCH,
        Reason.MALFORMED,
        Reason.MALFORMED,
    ]
    assert sum(isinstance(each, Parked) for each in shop.events) == 3
    assert await shop.orders.read("1001", "1001-parcel-p-2")


async def test_a_database_or_parking_outage_gives_503_and_the_retry_succeeds() -> None:
    shop = Shop()
    batch = sent([event(), event("p-2", shippedAt="soon")], BATCH)
    shop.orders.on_commit = [TransientFailure("down", retry_after=60)]
    assert problem_in(await shop.tell(batch)) == (503, "unavailable")
    shop.parking_failure = TransientFailure("full")
    assert problem_in(await shop.tell(batch)) == (503, "unavailable")
    shop.parking_failure = None
    assert (await shop.tell(batch)).status_code == 204
    assert (len(shop.parked), shop.ends()[-2:]) == (1, ["Duplicate", "Rejected"])


async def test_an_event_whose_document_already_exists_is_parked() -> None:
    shop = Shop()
    await shop.orders.commit("1001", [Create("1001-parcel-p-1", {"id": "1001-parcel-p-1"})])
    assert (await shop.tell(sent(event(), STRUCTURED))).status_code == 204
    assert [each.reason for each in shop.parked] == [Reason.ALREADY_EXISTS]


@pytest.mark.parametrize(("origin", "agreed"), [("EventGrid.azure.net", True), ("evil.example", False), (None, False)])
async def test_the_handshake_accepts_only_allowed_origins(origin: str | None, agreed: bool) -> None:
    """The webhook accepts an origin by echoing it in `WebHook-Allowed-Origin`."""
    headers = {"WebHook-Request-Origin": origin, "WebHook-Request-Rate": "120"} if origin else {}
    response = await Shop().tell(request(b"", method="OPTIONS", headers=headers))
    assert (response.status_code, response.headers["Allow"]) == (200, "POST")
    assert response.headers.get("WebHook-Allowed-Origin") == (origin if agreed else None)
    assert response.headers.get("WebHook-Allowed-Rate") == ("*" if agreed else None)
