"""Sends a late message to each recipe that sums or overwrites, and that takes plain JSON from a broker.

`verify` accepts any serial order, so it cannot tell whether a late message does harm. Recipes that need a producer's
format, a provider or a database have such a test beside their other tests.
"""

import json
import logging
from datetime import timedelta
from string import Template
from unittest.mock import AsyncMock

import azure.functions as func
import httpx
import pytest

from bench import readme_apps
from shared.idempotency import Processed, Refused
from shared.testing import Harness

from .pages import ROOT, app_of, files_of, imported, load

DELAY = timedelta(days=13)
"""An operator may take this long to resubmit a message."""
OLDER, NEWER = 1, 20
BILLING = "examples/billing/function_app.py"
STARTER = ROOT / "shared/operations/project/starter/function_app.py.template"
OWNERS = ["account_id", "card_id", "customer_id", "parcel_id", "supplier_id", "supplierId", "tenant", "voucher_id"]


def message(number):
    """Return a body with the fields of every recipe. The number is its amount, its revision and a part of its ids."""
    amounts = dict.fromkeys(["amount", "cents", "points", "revision"], number)
    texts = dict.fromkeys(["complaint", "credit_id", "email", "grade", "invoiceId", "product"], f"text-{number}")
    texts |= dict.fromkeys(["deposit_id", "order_id", "refund_id"], f"id-{number}")
    others = {"depot": "AMS" if number == OLDER else "BER", "member": 7, "currency": "USD", "type": "invoice"}
    return dict.fromkeys(OWNERS, "ann") | amounts | texts | others


def app_from(page):
    if page == "starter":
        return imported(Template(STARTER.read_text()).substitute(name="shop")).app
    if page == "README.md":
        return imported(readme_apps.new_app()).app
    return load(page).app


async def send_the_older_one_late(harness, source, subject=None):
    """Send the newer message, and much later the older one and a copy of each."""

    async def send(number):
        await harness.send(source, message(number), message_id=f"m{number}", subject=subject)

    await send(NEWER)
    await harness.advance(DELAY)
    for number in (OLDER, NEWER, OLDER):
        await send(number)
    assert harness.rejected() == []


async def values(harness, container, field):
    return [document[field] for document in await harness.documents(container) if field in document]


@pytest.mark.parametrize(
    ("page", "source", "container", "field", "expected"),
    [
        ("starter", "orders", "customers", "cents", [21]),
        ("README.md", "deposits", "accounts", "cents", [21]),
        ("getting-started.md", "orders", "customers", "cents", [21]),
        ("getting-started.md", "refunds", "customers", "cents", [-21]),
        ("getting-started.md", "refunds", "customers", "count", [2]),
        ("consumers.md", "card-loads", "gift-cards", "amount", ["21"]),
        ("consumers.md", "card-fees", "gift-cards", "amount", ["-21"]),
        ("event-hubs.md", "scans", "parcels", "count", [2]),
        ("existing-resources.md", "purchases", "members", "points", [21]),
        ("examples/jms_text.py", "payables", "payables", "cents", [21]),
        ("examples/cloud_events.py", "invoice-events", "payables", "cents", [1, 20, 21]),
        ("producers.md", "invoices", "suppliers", "cents", [21]),
        ("sample.md", "voucher-credits", "vouchers", "cents", [21]),
        ("tables.md", "basket-items", "baskets", "products", [["text-20", "text-1"]]),
        ("testing.md", "credit-ratings", "credit", "grade", ["text-20"]),
        ("examples/several_records.py", "invoices", "suppliers", "cents", [21]),
        # These pages say that the late message comes last.
        ("changes.md", "profiles", "customers", "email", ["text-1"]),
        ("event-hubs.md", "scans", "parcels", "cities", [["Berlin", "Amsterdam"]]),
    ],
)
async def test_a_late_message_ends_as_documented(page, source, container, field, expected):
    harness = Harness(app_from(page))
    await send_the_older_one_late(harness, source)
    assert sorted(await values(harness, container, field)) == expected


@pytest.mark.parametrize(
    ("page", "source", "subject", "container", "stored", "field", "expected"),
    [
        ("documents.md", "club-visits", None, "coupons", {"id": "membership"}, "visits", [2]),
        ("failures.md", "returns", None, "customers", {"id": "total", "cents": 100}, "cents", [79]),
        ("testing.md", "credit-events", "Purchased", "credit", {"id": "limit", "cents": 100}, "cents", [21, 100]),
        (BILLING, "shop-events", "Refunded", "accounts", {"id": "credit", "cents": 100}, "cents", [121]),
    ],
)
async def test_a_late_message_counts_once_beside_a_stored_document(
    page, source, subject, container, stored, field, expected
):
    harness = Harness(load(page).app)
    await harness.seed(container, "ann", stored)
    await send_the_older_one_late(harness, source, subject)
    assert sorted(await values(harness, container, field)) == expected


async def test_a_repayment_whose_score_is_refused_is_rejected_whole():
    page = load("examples/failing_client.py")
    bureau = AsyncMock()
    bureau.score.side_effect = Refused("The customer is unknown.")
    harness = Harness(page.app, dependencies={page.credit_bureau: bureau})

    await harness.send("credit-repayments", message(NEWER))

    assert [rejected.reason for rejected in harness.rejected()] == ["Refused"]
    assert await harness.documents("credit") == []


async def test_a_late_repayment_counts_once():
    page = load("examples/failing_client.py")
    bureau = AsyncMock()
    bureau.score.return_value = 700
    harness = Harness(page.app, dependencies={page.credit_bureau: bureau})

    await send_the_older_one_late(harness, "credit-repayments")

    assert await values(harness, "credit", "cents") == [-21]


@pytest.mark.parametrize(("versions", "is_frozen"), [("None", False), ("card_versions", True)])
async def test_a_late_issue_unfreezes_a_card_unless_the_handlers_check_versions(versions, is_frozen):
    source = app_of("consumers.md").replace("versions=card_versions", f"versions={versions}")
    harness = Harness(imported(source).app)

    await harness.send("card-changes", message(NEWER), subject="Frozen")
    await harness.send("card-changes", message(OLDER), subject="Issued")

    assert await values(harness, "gift-cards", "frozen") == [is_frozen]


def service_with(rates):
    """Return a harness for the blueprints of consumers.md. `rates` returns each response of the provider."""
    page = (ROOT / "docs/consumers.md").read_text()
    service = imported(page.split("```py\n")[1].partition("```")[0], files_of("consumers.md"))
    client = httpx.AsyncClient(base_url="http://rates.test", transport=httpx.MockTransport(rates))
    settings = {"MaxCents": "10000", "RatesUrl": "http://rates.test"}
    return Harness(service.app, settings=settings, dependencies={service.resources.rates: client})


async def test_a_late_order_is_converted_at_the_rate_of_its_processing():
    harness = service_with(lambda _: httpx.Response(200, text="2" if harness.now < start + DELAY else "3"))
    start = harness.now
    await send_the_older_one_late(harness, "orders")
    assert await values(harness, "customers", "cents") == [2 * NEWER + 3 * OLDER]


async def test_an_order_whose_rate_is_refused_is_retried_and_counts_once():
    refusals = [httpx.Response(403)]
    harness = service_with(lambda _: refusals.pop() if refusals else httpx.Response(200, text="2"))

    assert isinstance(await harness.send("orders", message(NEWER)), Processed)
    assert await values(harness, "customers", "cents") == [2 * NEWER]


class Provider:
    """Stands for the log line with which a `once` example makes its call. It refuses as many calls as `refusals`."""

    def __init__(self):
        self.calls = []
        self.refusals = 0

    def __call__(self, _text, subject):
        if self.refusals:
            self.refusals -= 1
            raise ConnectionRefusedError
        self.calls.append(subject)


def queued_invoice(name):
    return func.QueueMessage(body=json.dumps({"invoiceId": name}).encode())


def log_event(name):
    return func.EventHubEvent(body=json.dumps({"records": [{"category": name}]}).encode())


@pytest.mark.parametrize(
    ("page", "function", "message_for"),
    [
        ("once.md", "send_invoice", queued_invoice),
        (
            "examples/once_triggers.py",
            "save_order",
            lambda name: func.QueueMessage(body=json.dumps({"id": name}).encode()),
        ),
        ("examples/several_records.py", "read_logs", log_event),
    ],
)
async def test_a_refused_call_of_a_once_example_is_made_once_when_its_message_returns_late(
    page, function, message_for, monkeypatch
):
    module = load(page)
    provider = Provider()
    monkeypatch.setattr(getattr(module, "logger", logging), "info", provider)
    harness = Harness(module.app)

    provider.refusals = 1
    with pytest.raises(ConnectionRefusedError):
        await harness.call(getattr(module, function), message_for("older"))
    await harness.call(getattr(module, function), message_for("newer"))

    await harness.advance(DELAY)
    for name in ("older", "newer", "older"):
        await harness.call(getattr(module, function), message_for(name))

    assert provider.calls == ["newer", "older"]
    assert harness.rejected() == []
