"""A hotel booking app for testing the operator commands.

It has a function for every trigger type. A message's `fault` field selects how its handler fails.
"""

import json
from contextlib import suppress
from datetime import timedelta

from pydantic import BaseModel

from shared.app import Every, IdempotentApp, Topology
from shared.idempotency import (
    AlreadyExists,
    Effect,
    Holding,
    IdentityMismatch,
    Occurrence,
    Refused,
    State,
    TransientFailure,
    UnitOfWork,
)

app = IdempotentApp(database="hotel", topology=Topology.from_json({"queues": {"retired": {}}}))
rooms = app.container("rooms", partition_key="/room")
mail = app.queue("mail")
CHARGE = Effect(name="charge", result_shape={"chargeId": str})
COMMON = {
    "container": rooms,
    "partition": "room",
    "max_body_bytes": 2_000,
    "holding": Holding(seconds=0, tries=1, longest=timedelta(microseconds=1)),
    "effects": [CHARGE],
    "publishes": [mail],
}


class Booking(BaseModel):
    room: str
    nights: int = 1
    fault: str = ""
    """The failure to simulate. A test stops it by creating a document with the id `fixed` in the room's partition."""
    after: int = 0
    """The booking is refused unless the room already has at least this many nights booked."""
    confirm: bool = False


def booking(room: str, **fields: object) -> bytes:
    return json.dumps({"room": room, **fields}).encode()


async def book(message: Booking, work: UnitOfWork) -> None:
    fault = "" if await work.get("fixed") else message.fault
    total = await work.get("total") or {"id": "total", "nights": 0}

    async def charge(key: str) -> dict[str, str]:
        if fault == "Uncertain":
            raise TransientFailure("The provider did not respond.")
        if fault == "Declined":
            raise Refused("The card was declined.")
        return {"chargeId": "ch-1"}

    if message.fault in ("Uncertain", "Declined", "Unaccounted"):
        with suppress(TransientFailure):
            total["charge"] = (await work.effect("charge", charge, request={}))["chargeId"]
    if fault in ("Refused", "Unaccounted") or total["nights"] < message.after:
        raise Refused("The room is not available.")
    if error := {"IdentityMismatch": IdentityMismatch, "AlreadyExists": AlreadyExists, "Failed": KeyError}.get(fault):
        raise error("As the message asked.")
    work.upsert(total | {"nights": total["nights"] + message.nights})
    if message.confirm:
        work.publish(mail.message({"text": "Confirmed"}))


app.on_queue("bookings", function_name="bookings", **COMMON)(book)
app.on_queue("stays", sessions=True, function_name="stays", **COMMON)(book)
app.on_subscription("news", "billing", function_name="billing", **COMMON)(book)
app.on_event_hub("doors", function_name="doors", **COMMON)(book)
app.on_webhook("portal", function_name="portal", **COMMON)(book)
app.on_http("desk", function_name="desk", **COMMON)(book)
app.on_queue(
    "agency",
    function_name="agency",
    identity=lambda delivery: delivery.properties.get("Reference"),
    **COMMON | {"partition": lambda delivery: delivery.partition_key},
)(book)


@app.on_event_hub("rates", container=rooms, partition="room", latest_state=True)
def rates(message: Booking) -> State:
    return State(version=message.nights, document={"id": "total", "nights": message.nights})


@app.on_timer("0 0 0 1 1 *", name="night-audit", every=Every(timedelta(days=1)), container=rooms, effects=[CHARGE])
async def night_audit(message: Occurrence, work: UnitOfWork) -> None:
    await book(Booking(room="night-audit", fault="Unaccounted"), work)
