"""The invoices and orders that `hub` and `documents` store, and the changes that their handlers make."""

from datetime import datetime
from decimal import Decimal

from pydantic import BaseModel

from .shapes import Json, Message, Payment


class Line(BaseModel):
    sku: str
    quantity: int
    cents: int


class Invoice(Message):
    lines: list[Line]


class Address(BaseModel):
    street: str
    city: str
    zip: str
    note: str | None = None


class PricedLine(BaseModel):
    sku: str
    quantity: int
    price: Decimal
    shipped_at: datetime
    note: str | None = None


class Order(Message):
    placed_at: datetime
    total: Decimal
    billing: Address
    shipping: Address | None = None
    lines: list[PricedLine]


def invoice(lines: int) -> Json:
    """Return the fields of an `Invoice`, apart from its id and its customer."""
    return {"lines": [{"sku": f"sku-{n:05}", "quantity": n % 9 + 1, "cents": 1000 + n % 997} for n in range(lines)]}


def order(lines: int, *, decimal: type[float | str], has_notes: bool = True) -> Json:
    """Return the fields of an `Order`, apart from its id and its customer.

    A message has its decimals as numbers, and a stored document as strings. Without notes, the order is as it was
    stored before `PricedLine` got that field.
    """
    address = {"street": "1 Main Street", "city": "Springfield", "zip": "12345", "note": None}
    note = {"note": None} if has_notes else {}
    return {
        "placed_at": "2027-01-05T10:00:00Z",
        "total": decimal("199.99"),
        "billing": address,
        "shipping": address,
        "lines": [
            {
                "sku": f"sku-{n:05}",
                "quantity": n % 9 + 1,
                "price": decimal(f"{n % 90 + 1}.99"),
                "shipped_at": f"2027-01-05T10:{n % 60:02}:00Z",
                **note,
            }
            for n in range(lines)
        ],
    }


def total_of(message: Invoice) -> Json:
    return {"id": message.id, "cents": sum(line.quantity * line.cents for line in message.lines)}


def add_to_balance(document: Json, payment: Payment) -> Json:
    return document | {"cents": document["cents"] + payment.cents}


def append_to_dict(document: Json, payment: Payment) -> Json:
    document["lines"].append({"sku": "new", "quantity": 1, "cents": payment.cents})
    return document


def append_to_invoice(document: Json, payment: Payment) -> Invoice:
    stored = Invoice.model_validate(document)
    stored.lines.append(Line(sku="new", quantity=1, cents=payment.cents))
    return stored


def raise_total(document: Json, payment: Payment) -> Order:
    stored = Order.model_validate(document)
    stored.total += payment.cents
    return stored
