"""An app written against the decorators of cd1b625, with the partition keys and default names that enter stored ids.

Like program.py, it is run by the release and again by the tests, and imports nothing from the tests.
"""

import json

import shared.idempotency as lib
from shared.app import IdempotentBlueprint

app = IdempotentBlueprint(database="retail")
rooms = app.container("rooms", partition_key="/hotelId:number")
users = app.container("users", partition_key=["/tenant", "/user"])
ledger = app.table("ledger", partition_key="/account")


async def count(message: dict, work: lib.UnitOfWork) -> int:
    counter = await work.get("counter") or {"id": "counter", "count": 0}
    work.upsert(counter | {"count": counter["count"] + 1, "text": message["text"]})
    return counter["count"] + 1


app.on_queue("bookings", function_name="book", container=rooms, partition="hotel")(count)
app.on_event_hub("deposits", function_name="deposit", container=ledger, partition="account")(count)
app.on_subscription(
    "people",
    "profiles",
    function_name="profile",
    container=users,
    partition=("tenant", "user"),
    identity="id",
    fingerprint=lib.Ignore("sentAt"),
)(count)

SOURCES = {"bookings": "bookings", "deposits/$Default": "deposits", "people/profiles": "people"}
"""The source of each consumer, by its default name."""


async def send(runtime, name, id, **changes):
    body = {"id": id, "hotel": 7, "tenant": "t", "user": "é/1", "account": "a/#", "text": "x" * 20_000, **changes}
    delivery = lib.Delivery(source=SOURCES[name], message_id=id, body=json.dumps(body).encode())
    return await runtime.consumers[name].consumer.consume(delivery, patience=0)
