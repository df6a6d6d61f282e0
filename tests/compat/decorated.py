"""A test app for checking that data stored by version 0.2.0 or later can still be used.

It uses each kind of partition key and the default consumer names, because both affect the IDs of stored documents. It
must import nothing from the tests, because it is also run with those releases' code to record the test data.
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
"""Maps each consumer's default name to the queue, event hub or topic that it reads."""


async def send(runtime, name, id, **changes):
    body = {"id": id, "hotel": 7, "tenant": "t", "user": "é/1", "account": "a/#", "text": "x" * 20_000, **changes}
    delivery = lib.Delivery(source=SOURCES[name], message_id=id, body=json.dumps(body).encode())
    return await runtime.consumers[name].consumer.consume(delivery, retry_budget=0)
