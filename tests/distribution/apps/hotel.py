import os
from datetime import timedelta
from decimal import Decimal
from typing import Any

import aiohttp
from idempotent_consumers import Done, Effect, Refused, TransientFailure, UnitOfWork
from idempotent_consumers.app import IdempotentApp
from pydantic import BaseModel

app = IdempotentApp(database="hotel")
bookings = app.container("bookings", partition_key="/bookingId")
events = app.topic("booking-events")


class Booking(BaseModel):
    booking_id: str
    nights: int
    price: Decimal


class Sale(BaseModel):
    amount: Decimal


class Wish(BaseModel):
    text: str


@app.on_queue("bookings", container=bookings, partition="booking_id", publishes=[events])
async def book_room(booking: Booking, work: UnitOfWork) -> None:
    if booking.nights < 1:
        raise Refused("A stay has at least one night.")
    work.create({"id": "booking", **booking.model_dump()})
    work.publish(events.message(booking, subject="RoomBooked"))


async def provider(method: str, path: str, **request: Any) -> Any:
    try:
        async with aiohttp.request(method, os.environ["PaymentsUrl"] + path, **request) as response:
            if (method, response.status) == ("GET", 404):
                return None
            response.raise_for_status()
            return await response.json()
    except (aiohttp.ClientError, OSError) as error:
        raise TransientFailure("The provider did not respond.") from error


async def find_charge(key: str) -> Done | None:
    found = await provider("GET", f"/charges/{key}")
    return Done(found) if found else None


CHARGE = Effect(name="charge", look_up=find_charge, keys_honoured_for=timedelta(days=1))


@app.on_subscription(events, "billing", container=bookings, partition="booking_id", effects=[CHARGE])
async def charge_card(booking: Booking, work: UnitOfWork) -> None:
    async def charge(key: str) -> Any:
        body = {"orderId": booking.booking_id, "amount": str(booking.price), "currency": "EUR"}
        return await provider("POST", "/charges", json=body, headers={"Idempotency-Key": f'"{key}"'})

    work.create({"id": "charge", "receipt": await work.effect("charge", charge, request=booking)})


@app.on_event_hub("minibar", container=bookings, partition=lambda delivery: delivery.partition_key)
async def add_to_bill(sale: Sale, work: UnitOfWork) -> None:
    bill = await work.get("bill") or {"id": "bill", "total": 0}
    work.upsert(bill | {"total": Decimal(bill["total"]) + sale.amount})


@app.on_http("bookings/{booking}/wishes", container=bookings, partition="booking", status=201)
async def note_wish(wish: Wish, work: UnitOfWork) -> dict[str, str]:
    work.create({"id": f"wish-{work.origin.key.digest}", "text": wish.text})
    return {"noted": wish.text}
