"""The orders, customers and stock movements that the demo sends, and the writes that each must cause."""

import json
from dataclasses import dataclass, replace
from decimal import Decimal
from enum import StrEnum
from random import Random
from typing import Any, NamedTuple, Self

from .database import Effect

DAY = "2026-01-31"
TIMESTAMP = f"{DAY}T12:00:00Z"
"""Fixed, so that the same seed gives the same bytes."""
UNSTABLE_IDS = ("null", "None", "00000000-0000-0000-0000-000000000000")
"""What programs send when they have no id."""
PRICES = {
    "tea-250": "4.90",
    "cup-blue": "11.50",
    "pot-steel": "39.00",
    "filter-100": "3.20",
    "spoon": "2.75",
    "honey-500": "8.40",
}


class Outcome(StrEnum):
    """What must happen to a message. The value of a rejection is its dead-letter or parking reason."""

    PROCESSED = "processed"
    DROPPED = "dropped by the broker"
    ABSORBED = "absorbed by its marker"
    FINGERPRINT_MISMATCH = "FingerprintMismatch"
    IDENTITY_MISMATCH = "IdentityMismatch"
    MALFORMED = "Malformed"
    NO_STABLE_KEY = "NoStableKey"
    TOO_LARGE = "TooLarge"

    @property
    def is_rejection(self) -> bool:
        return self not in (Outcome.PROCESSED, Outcome.DROPPED, Outcome.ABSORBED)


@dataclass(frozen=True, slots=True)
class Message:
    """A Service Bus message."""

    queue: str
    id: str
    body: bytes
    outcome: Outcome = Outcome.PROCESSED
    session: str | None = None


@dataclass(frozen=True, slots=True)
class Event:
    """An Event Hubs event."""

    partition_key: str | None
    id: str | None
    body: bytes
    outcome: Outcome = Outcome.PROCESSED


def encode(content: dict[str, Any]) -> bytes:
    return json.dumps(content).encode()


def reformat(body: bytes) -> bytes:
    """The same JSON in different bytes, as a later version of the sender might write it."""
    fields = sorted(json.loads(body).items(), reverse=True)
    return json.dumps(dict(fields), separators=(",", ":")).encode()


def truncate(body: bytes) -> bytes:
    return body[:-10]


class OrderLine(NamedTuple):
    sku: str
    quantity: int


@dataclass(frozen=True, slots=True)
class Order:
    id: str
    customer_id: str
    lines: tuple[OrderLine, ...]

    @classmethod
    def draw(cls, number: int, random: Random, customers: int = 1) -> Self:
        skus = random.sample(sorted(PRICES), random.randint(1, 4))
        lines = tuple(OrderLine(sku, random.randint(1, 5)) for sku in skus)
        return cls(str(number), f"C-{random.randint(1, customers)}", lines)

    @property
    def total(self) -> Decimal:
        return sum((Decimal(PRICES[sku]) * quantity for sku, quantity in self.lines), Decimal())

    def content(self) -> dict[str, Any]:
        return {
            "orderId": self.id,
            "customerId": self.customer_id,
            "currency": "EUR",
            "lines": [{"sku": sku, "quantity": quantity, "unitPrice": PRICES[sku]} for sku, quantity in self.lines],
            "placedAt": TIMESTAMP,
        }

    def message(self) -> Message:
        return Message("orders", f"{self.id}/placed", encode(self.content()))

    def message_without_price(self) -> Message:
        content = self.content()
        del content["lines"][0]["unitPrice"]
        return replace(self.message(), body=encode(content), outcome=Outcome.MALFORMED)

    def effects(self) -> list[Effect]:
        lines = [Effect("order-line", self.id, f"{quantity} {sku}") for sku, quantity in self.lines]
        return [Effect("order", self.id, self.customer_id), *lines]

    def altered(self) -> Self:
        """A different order with the same id."""
        first, *rest = self.lines
        return replace(self, lines=(OrderLine(first.sku, first.quantity + 1), *rest))


@dataclass(frozen=True, slots=True)
class Customer:
    id: str
    email: str

    def message(self) -> Message:
        content = {"customerId": self.id, "name": f"Customer {self.id}", "email": self.email, "registeredAt": TIMESTAMP}
        return Message("customers", self.id, encode(content))

    def effects(self) -> list[Effect]:
        return [Effect("customer", self.id, self.email)]

    def altered(self) -> Self:
        """A different customer with the same id."""
        return replace(self, email=f"other.{self.email}")


@dataclass(frozen=True, slots=True)
class Movement:
    """Stock that enters a warehouse or, if the quantity is negative, leaves it."""

    id: str
    sku: str
    warehouse: str
    quantity: Decimal

    def content(self) -> dict[str, Any]:
        return {
            "movementId": self.id,
            "sku": self.sku,
            "warehouse": self.warehouse,
            "quantity": format(self.quantity, "f"),
            "occurredAt": TIMESTAMP,
        }

    def event(self) -> Event:
        return Event(self.sku, self.id, encode(self.content()))

    def effect(self) -> Effect:
        return Effect("movement", self.sku, f"{self.id}: {self.quantity.normalize()} in {self.warehouse}")
