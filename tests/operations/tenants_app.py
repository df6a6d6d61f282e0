"""Defines a test app with a partition for each tenant, whose tenants each number their own invoices."""

from shared.app import IdempotentApp
from shared.idempotency import UnitOfWork
from tests.support.hotel import COMMON, Booking, book
from tests.support.hotel_jobs import add_timer

app = IdempotentApp(database="hotel")
app.queue("mail")
OPTIONS = COMMON | {"container": app.container("rooms", partition_key="/room"), "identity": "number"}


class Invoice(Booking):
    number: int


async def bill(message: Invoice, work: UnitOfWork) -> None:
    await book(message, work)


app.on_queue("bookings", function_name="bookings", **OPTIONS)(bill)
app.on_queue("stays", function_name="stays", sessions=True, **OPTIONS)(bill)
app.on_webhook("portal", function_name="portal", **OPTIONS)(bill)
add_timer(app, OPTIONS["container"])
