"""An app whose handlers read app settings, through `app.setting` and directly from `os.environ`."""

import os

from shared.app import IdempotentApp, Topology
from shared.idempotency import Effect, UnitOfWork
from shared.transports.signatures import GitHubSignature

APP_SETTINGS = {
    "Currency": {"variable": "CURRENCY", "default": "USD"},
    "Fee": {"variable": "FEE", "default": "0"},
    "MailUrl": {"variable": "MAIL_URL", "default": "https://mail.invalid", "requiredBy": ["mail"]},
    "SigningSecret": {"variable": "SIGNING_SECRET"},
}
app = IdempotentApp(database="hotel", topology=Topology.from_json({"deployment": {"appSettings": APP_SETTINGS}}))
rooms = app.container("rooms", partition_key="/room")
currency, mail_url, secret = map(app.setting, ("Currency", "MailUrl", "SigningSecret"))


async def book(message: dict, work: UnitOfWork) -> None:
    work.upsert({"id": "price", "text": f"{os.environ.get('Fee', '0')} {currency.value}"})  # noqa: SIM112


@app.on_queue("mail", container=rooms, partition="room")
async def mail(message: dict, work: UnitOfWork) -> None:
    work.upsert({"id": "price", "text": mail_url.value})


@app.on_queue("cleaning", container=rooms, partition="room")
async def clean(message: dict, work: UnitOfWork) -> None:
    work.upsert({"id": "price", "text": "free"})


@app.on_queue("charges", container=rooms, partition="room", effects=[Effect(name="charge")])
async def charge(message: dict, work: UnitOfWork) -> None:
    async def call_provider(key: str) -> str:
        return currency.value

    work.upsert({"id": "price", "text": await work.effect("charge", call_provider, request=message)})


app.on_queue("bookings", function_name="bookings", container=rooms, partition="room")(book)
app.on_webhook("portal", function_name="portal", container=rooms, partition="room", verify=GitHubSignature(secret))(
    book
)
