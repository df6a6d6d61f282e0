"""Leaves several items of one kind for an operator, in an app that has a timer and a `once` function too."""

from datetime import timedelta
from types import SimpleNamespace

from azure.servicebus import ServiceBusMessage

from shared.app import IdempotentApp, Topology
from shared.idempotency import Replace, UnitOfWork
from shared.operations.stuck_work import outbox
from tests.support.hotel import COMMON, Booking, book, booking, mail
from tests.support.hotel_jobs import add_once_function, add_timer, crash_and_copy
from tests.support.hotel_states import REFUSAL

APP = f"{__name__}:app"
app = IdempotentApp(database="hotel", topology=Topology.from_json({"queues": {"retired": {}}}))
app.queue("mail")
OPTIONS = COMMON | {"container": app.container("rooms", partition_key="/room")}

app.on_queue("bookings", function_name="bookings", **OPTIONS)(book)
app.on_queue("stays", function_name="stays", sessions=True, **OPTIONS)(book)
app.on_webhook("portal", function_name="portal", **OPTIONS)(book)
add_timer(app, OPTIONS["container"])
wash = add_once_function(app, OPTIONS["container"])


@app.on_queue("greetings", **OPTIONS | {"effects": []})
async def greet(message: Booking, work: UnitOfWork) -> None:
    work.publish(mail.message({"text": "Welcome"}, properties={"language": "Welsh"}))


app.get_functions()


async def removed_consumers_messages(hotel):
    properties = {"language": "Welsh"}
    message = ServiceBusMessage(booking("6"), message_id="old", application_properties=properties)
    await hotel.dead_letter(message, queue="retired")
    await hotel.park(booking("6"), "old", "retired", properties=properties)


async def crashed_keys(hotel, monkeypatch, *ids):
    """Stop keys, and let the advice take them for old enough to release."""
    monkeypatch.setattr(
        "shared.operations.failed_messages.once.release.Claims", lambda: SimpleNamespace(skew=timedelta())
    )
    for id in ids:
        await crash_and_copy(hotel, app, wash, id)


async def outbox_messages(hotel, monkeypatch, *, parked, refused=0):
    """Return the names of the parked ones."""
    monkeypatch.setattr(outbox, "_LATE_AFTER", timedelta())
    for number in range(parked + refused):
        await hotel.deliver(booking(f"guest-{number}"), f"greeting-{number}", "greetings")

    items = await outbox.find(hotel.services)
    for index, item in enumerate(items):
        document = await hotel.rooms.read(item.partition, item.stored.id)
        state = "parked" if index < parked else "refused"
        await hotel.rooms.commit(
            item.partition, [Replace(document.id, {**document.body, state: REFUSAL}, document.etag)]
        )
    return [item.name for item in items[:parked]]
