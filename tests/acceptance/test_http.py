"""Over real HTTP, through Microsoft's worker: orders, customers, a carrier's events."""

import json

import pytest

from tests.http_requests import form

from .client import ONE_ORDER, Client

pytestmark = pytest.mark.asyncio(loop_scope="session")


async def test_another_order_under_a_known_key(client: Client) -> None:
    """422 as problem details, and the first order stays as it is."""
    await client.order("h-3")
    answer = await client.order("h-3", form(lines=1))
    assert (answer.status, answer.headers["Content-Type"].partition(";")[0]) == (422, "application/problem+json")
    assert await client.effects("h-3") == ONE_ORDER


async def test_a_customer_is_put_and_found(client: Client) -> None:
    """The version of the real database goes out as an ETag and comes back as a condition."""
    ada = {"name": "Ada", "email": "ada@example.org", "registeredAt": "2026-01-31T12:00:00Z"}
    address = "/api/customers/h-ada"
    async with client.session.put(address, json=ada) as made:
        assert made.status == 201
    async with client.session.put(address, json=ada) as again:
        assert (again.status, again.headers["ETag"]) == (200, made.headers["ETag"])
    async with client.session.put(address, json=ada | {"name": "Eve"}) as unseen:
        assert unseen.status == 428
    for status in (200, 412):
        name = f"Eve {status}"
        headers = {"If-Match": made.headers["ETag"]}
        async with client.session.put(address, json=ada | {"name": name}, headers=headers) as changed:
            assert changed.status == status


async def test_a_carriers_event_is_taken_once(client: Client) -> None:
    """The handshake, the event and its copy, one document."""
    address = "/api/webhooks/parcels"
    async with client.session.options(address, headers={"WebHook-Request-Origin": "eventgrid.azure.net"}) as agreed:
        assert agreed.headers["WebHook-Allowed-Origin"] == "eventgrid.azure.net"
    data = {"orderId": "h-5", "parcelId": "p-1", "shippedAt": "2026-01-31T12:00:00Z"}
    event = {"specversion": "1.0", "type": "shipped", "source": "/carrier", "id": "h-5/p-1", "data": data}
    headers = {"Content-Type": "application/cloudevents+json"}
    async with client.session.post(address, data=json.dumps(event), headers=headers, chunked=True) as dropped:
        assert dropped.status == 411
    async with client.session.post(address, json=[event, *range(20_000)]) as oversized:
        assert oversized.status == 413
    for _ in range(2):
        async with client.session.post(address, data=json.dumps(event), headers=headers) as taken:
            assert taken.status == 204
    found = await client.desk.documents("orders", "h-5")
    assert {kind: len(those) for kind, those in found.items()} == {"parcel": 1, "marker": 1}


async def test_the_openapi_document_is_served(client: Client) -> None:
    """As it is committed."""
    async with client.session.get("/api/openapi.json") as served:
        assert "/orders" in (await served.json())["paths"]
