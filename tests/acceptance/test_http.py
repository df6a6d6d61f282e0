"""Tests the order, customer and webhook endpoints over real HTTP, through the Azure Functions Python worker."""

import json

import pytest

from tests.support.http_requests import form

from .client import ONE_ORDER, Client

pytestmark = pytest.mark.asyncio(loop_scope="session")


async def test_reused_idempotency_key_with_another_body_returns_422(client: Client) -> None:
    await client.order("h-3")
    response = await client.order("h-3", form(lines=1))
    assert (response.status, response.headers["Content-Type"].partition(";")[0]) == (422, "application/problem+json")
    assert await client.document_counts("h-3") == ONE_ORDER


async def test_customer_put_is_conditional_on_the_etag(client: Client) -> None:
    ada = {"name": "Ada", "email": "ada@example.org", "registeredAt": "2026-01-31T12:00:00Z"}
    address = "/api/customers/h-ada"
    async with client.session.put(address, json=ada) as created:
        assert created.status == 201
    async with client.session.put(address, json=ada) as again:
        assert (again.status, again.headers["ETag"]) == (200, created.headers["ETag"])
    async with client.session.put(address, json=ada | {"name": "Eve"}) as unconditional:
        assert unconditional.status == 428
    for status in (200, 412):
        name = f"Eve {status}"
        headers = {"If-Match": created.headers["ETag"]}
        async with client.session.put(address, json=ada | {"name": name}, headers=headers) as changed:
            assert changed.status == status


async def test_webhook_event_is_processed_once(client: Client) -> None:
    """The test also sends the webhook validation handshake, a chunked body and an oversized body."""
    address = "/api/webhooks/parcels"
    async with client.session.options(address, headers={"WebHook-Request-Origin": "eventgrid.azure.net"}) as handshake:
        assert handshake.headers["WebHook-Allowed-Origin"] == "eventgrid.azure.net"
    data = {"orderId": "h-5", "parcelId": "p-1", "shippedAt": "2026-01-31T12:00:00Z"}
    event = {"specversion": "1.0", "type": "shipped", "source": "/carrier", "id": "h-5/p-1", "data": data}
    headers = {"Content-Type": "application/cloudevents+json"}
    async with client.session.post(address, data=json.dumps(event), headers=headers, chunked=True) as dropped:
        assert dropped.status == 411
    async with client.session.post(address, json=[event, *range(20_000)]) as oversized:
        assert oversized.status == 413
    for _ in range(2):
        async with client.session.post(address, data=json.dumps(event), headers=headers) as accepted:
            assert accepted.status == 204
    found = await client.desk.documents("orders", "h-5")
    assert {kind: len(documents) for kind, documents in found.items()} == {"parcel": 1, "marker": 1}


async def test_the_openapi_document_is_served(client: Client) -> None:
    async with client.session.get("/api/openapi.json") as served:
        assert "/orders" in (await served.json())["paths"]
