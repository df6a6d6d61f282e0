"""Defines a test app whose functions print. Its `parse=` and `partition=` ask a registry that can be slow or down."""

import asyncio
import json
import threading
from collections import Counter
from dataclasses import dataclass, field

from shared.app import IdempotentApp
from shared.idempotency import NoStableKey, TransientFailure, UnitOfWork
from tests.support.hotel import COMMON, Booking, book
from tests.support.hotel_jobs import add_once_function, add_timer, crash_and_copy

FAST, SLOW, DOWN = "fast", "slow", "down"


def _is_in_command():
    return threading.current_thread() is not threading.main_thread()


@dataclass
class Registry:
    state: str = FAST
    calls: Counter = field(default_factory=Counter)

    def ask(self, delivery):
        """Block a command's event loop for a minute of its own time. The test's calls, on the main thread, are fast."""
        if _is_in_command():
            print("Asking the registry.")  # noqa: T201
            self.calls[delivery.source] += 1
            if self.state != FAST:
                loop = asyncio.get_running_loop()
                time = loop.time
                loop.time = lambda: time() + 60
            if self.state == DOWN or b'"down"' in delivery.body:
                raise TransientFailure("The registry did not respond.")
        return json.loads(delivery.body)


registry = Registry()


def decode(delivery):
    return Booking(**registry.ask(delivery))


def room_of(delivery):
    room = registry.ask(delivery)["room"]
    if room == "unknown":
        raise NoStableKey("The registry does not know this room.")
    return room


async def print_and_book(message: Booking, work: UnitOfWork) -> None:
    if _is_in_command():
        print("Booking the room.")  # noqa: T201
    await book(message, work)


app = IdempotentApp(database="hotel")
app.queue("mail")
OPTIONS = COMMON | {"container": app.container("rooms", partition_key="/room")}

app.on_queue("bookings", function_name="bookings", parse=decode, **OPTIONS)(print_and_book)
app.on_queue("stays", function_name="stays", parse=decode, sessions=True, **OPTIONS)(book)
app.on_queue("agency", function_name="agency", **OPTIONS | {"partition": room_of})(book)
app.on_webhook("portal", function_name="portal", **OPTIONS | {"partition": room_of})(book)
add_timer(app, OPTIONS["container"])
wash = add_once_function(app, OPTIONS["container"])
app.get_functions()


async def crashed_key(hotel):
    await crash_and_copy(hotel, app, wash)
    return "sheets"
