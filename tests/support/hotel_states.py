"""Prepares the state that each command needs, for the tests that run all commands on the `hotel` fixture."""

from azure.servicebus import ServiceBusMessage

from shared.idempotency import Create, Rejected, Replace
from shared.operations.stuck_work import outbox
from shared.transports.resubmission import MESSAGE_ID
from tests.support.hotel import booking

ROOM = "<b>&1"
SESSION = f"stays:{ROOM}"
REFUSAL = {"reason": "NotAllowed", "description": "No.", "at": "2026-01-31T12:00:00+00:00"}
OWN = {"deployment": "hotel/Production", "target": "localhost/mail", "leases": "leases"}
"""The `outboxOwner` of a message that this deployment has published."""
FOREIGN = OWN | {"deployment": "hotel/staging", "target": "localhost/mail-staging"}
"""The `outboxOwner` of a message that another slot has published."""


async def work(hotel, count, room=ROOM):
    """Settle the session's next messages as the function does."""
    async with hotel.services.service_bus().get_queue_receiver("stays", session_id=room) as receiver:
        for _ in range(count):
            [message] = await receiver.receive_messages(1, 30)
            first_id = (message.application_properties or {}).get(MESSAGE_ID.encode(), b"").decode()
            body = b"".join(message.body)
            outcome = await hotel.deliver(body, first_id or message.message_id, "stays", session_id=room)
            if isinstance(outcome, Rejected):
                await receiver.dead_letter_message(message, outcome.reason.value, outcome.description)
            else:
                await receiver.complete_message(message)


async def block(hotel, room=ROOM, prefix="m"):
    """Block the session with three messages, each of which needs those before it."""
    bodies = [booking(room, fault="Refused"), booking(room), booking(room, after=1)]
    messages = [ServiceBusMessage(body, message_id=f"{prefix}{n}", session_id=room) for n, body in enumerate(bodies)]
    async with hotel.services.service_bus().get_queue_sender("stays") as sender:
        await sender.send_messages(messages)
    await work(hotel, 3, room)


# Each of these functions prepares a state, and returns the name by which an operator refers to it.


async def processed(hotel):
    await hotel.deliver(booking("1"), "m")
    return "m"


async def dead_letter(hotel):
    await hotel.dead_letter(ServiceBusMessage(booking("1"), message_id="m"))
    return "bookings:1"


async def parked(hotel):
    return await hotel.park(booking("1"), "m")


async def blocked(hotel):
    await block(hotel)
    await hotel.rooms.commit(ROOM, [Create("fixed", {})])
    return SESSION


async def in_doubt(hotel):
    await hotel.deliver(booking("1", fault="Uncertain"), "m")
    return "m"


async def unaccounted(hotel):
    await hotel.deliver(booking("1", fault="Unaccounted"), "m")
    return "m"


async def refused(hotel):
    await hotel.deliver(booking("1", confirm=True), "m")
    [late] = await outbox.find(hotel.services)
    document = await hotel.rooms.read("1", late.stored.id)
    await hotel.rooms.commit("1", [Replace(document.id, {**document.body, "refused": REFUSAL}, document.etag)])
    return late.name


async def given_up(hotel):
    name = await refused(hotel)
    await hotel.cli.json("outbox", "give-up", name, "--why", "Test")
    return name
