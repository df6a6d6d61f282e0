"""Runs each recipe of the manual that builds a document's id from text."""

from collections.abc import Callable
from dataclasses import dataclass, field
from urllib.parse import quote

import pytest

from shared.testing import Harness

from .pages import load

MAX_BYTES = 255
LETTERS = ["a", "я", "請", "🧾"]


@dataclass(frozen=True)
class Recipe:
    page: str
    queue: str
    container: str
    body: Callable[[str], object]
    plain_id: Callable[[str], str] = str
    """The id that the recipe must give a text if that id is valid, because readers have stored such documents."""
    fields: dict = field(default_factory=dict)


def upload(name):
    return {
        "specversion": "1.0",
        "id": name,
        "source": "/storage",
        "type": "Microsoft.Storage.BlobCreated",
        "subject": f"/blobServices/default/containers/invoices/blobs/acme/{name}",
        "data": {"contentLength": 1, "sequencer": "01"},
    }


RECIPES = {
    "record_upload": Recipe(
        "examples/cloud_events.py", "invoice-uploads", "payables", upload, lambda name: "upload-" + quote(name, safe="")
    ),
    "add_invoice_from_any_source": Recipe(
        "examples/cloud_events.py",
        "invoice-events",
        "payables",
        lambda name: {"supplierId": "acme", "invoiceId": name, "cents": 1},
        lambda name: "invoice-" + quote(name, safe=""),
    ),
    "issue_coupon": Recipe(
        "documents.md", "coupon-requests", "coupons", lambda name: {"customer_id": "acme", "code": name}
    ),
    "create_wish_list": Recipe(
        "document-as-marker.md",
        "new-wish-lists",
        "wish-lists",
        lambda name: {"customer_id": "acme", "list_id": name, "title": "Birthday"},
    ),
    "set_price": Recipe(
        "ordering.md",
        "prices",
        "price-lists",
        lambda name: {"market": "acme", "sku": name, "revision": 1, "cents": 1},
        "price-{}".format,
    ),
    "change_order": Recipe(
        "ordering.md",
        "order-changes",
        "tenants",
        lambda name: {"order_id": name, "revision": 1, "status": "placed"},
        "order-{}".format,
        {"session_id": "acme:orders"},
    ),
}


@pytest.fixture(scope="module", params=RECIPES)
def recipe(request):
    return RECIPES[request.param]


@pytest.fixture(scope="module")
def id_of(recipe):
    """Return a function that runs the recipe for a text, and returns the id of the document that it stores."""
    app = load(recipe.page).app

    async def run(text):
        harness = Harness(app)
        await harness.seed(recipe.container, "acme", {"id": "membership"})
        await harness.send(recipe.queue, recipe.body(text), **recipe.fields)
        assert harness.rejected() == []

        [id] = {document["id"] for document in await harness.documents(recipe.container)} - {"membership", "owed"}
        return id

    return run


def longest_text(recipe, letter):
    """Return a text of this letter, with ASCII padding, whose plain id has exactly the highest size."""
    room = MAX_BYTES - len(recipe.plain_id("").encode())
    size = len(recipe.plain_id(letter).encode()) - len(recipe.plain_id("").encode())
    return letter * (room // size) + "x" * (room % size)


@pytest.mark.parametrize("letter", LETTERS)
async def test_a_text_that_fits_keeps_its_plain_id(recipe, id_of, letter):
    for text in (f"{letter} 50%=~", longest_text(recipe, letter)):
        assert await id_of(text) == recipe.plain_id(text)


@pytest.mark.parametrize("letter", LETTERS)
async def test_longer_texts_get_different_ids_although_only_their_ends_differ(recipe, id_of, letter):
    longest = longest_text(recipe, letter)
    texts = [longest, longest + "1", longest + "2", letter * 300]
    assert len({await id_of(text) for text in texts}) == len(texts)


async def test_a_forbidden_character_shares_no_id_with_another_or_with_its_encoding(id_of):
    texts = ["FV/12", "FV\\12", "FV#12", "FV?12", "FV%2F12"]
    assert len({await id_of(text) for text in texts}) == len(texts)


async def test_a_text_that_equals_another_texts_id_gets_its_own(id_of):
    digest = await id_of("請" * 100)
    assert await id_of(digest) != digest


async def test_a_coupon_with_a_long_code_can_be_redeemed():
    harness = Harness(load("documents.md").app)
    await harness.seed("coupons", "acme", {"id": "membership"})
    for queue in ("coupon-requests", "coupon-redemptions"):
        await harness.send(queue, {"customer_id": "acme", "code": "請" * 100})

    assert [document.get("status") for document in await harness.documents("coupons")] == [None, "redeemed"]


@pytest.mark.parametrize("name", ["請" * 100, "FV/12/2026", "#1001"])
async def test_a_client_reaches_a_resource_of_any_name_through_id_for(name):
    harness = Harness(load("http.md").app)
    path = "reviews/" + load("documents.md").id_for(name)

    await harness.request("PUT", path, {"stars": 5})
    assert (await harness.request("GET", path)).json() == {"stars": 5}
