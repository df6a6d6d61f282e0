"""The console lists and shows documents, and has a form that writes them only for local services."""

import html
import json
import re

import pytest
from aiohttp.test_utils import TestClient, TestServer

from shared.console.server import site
from shared.operations.database.documents import read_document
from shared.operations.environment.target import Target

from .test_console import Operator

APP = "tests.operations.documents_app:app"
FORM = "/documents?container=customers"
TOTAL = "/documents/one?container=customers&partition=c1&id=total"


@pytest.fixture
def operator():
    return Operator()


@pytest.fixture
async def client(hotel, operator):
    await hotel.deliver(b'{"customer": "c1"}', "m", "customers")
    async with TestClient(TestServer(site(hotel.services, operator.auth))) as client:
        await operator.sign_in(client)
        yield client


async def page(client, path, status=200):
    response = await client.get(path)
    assert response.status == status
    return await response.text()


def link(text, start):
    return html.unescape(re.search(f'href="({re.escape(start)}[^"]*)"', text)[1])


def form_text(text):
    return html.unescape(re.search("<textarea[^>]*>\n(.*)</textarea>", text, re.DOTALL)[1])


async def test_the_history_leads_to_a_document(client):
    listing = await page(client, link(await page(client, "/history?id=m"), "/documents?"))
    assert '{"cents": 500}' in html.unescape(listing)
    assert not re.search("marker-|outbox-|version-|_rid", listing)
    document = await page(client, link(listing, "/documents/one"))
    assert json.loads(form_text(document)) == {"id": "total", "cents": 500, "customer": "c1"}


async def test_the_form_writes_a_document_whose_text_stays_text(client, operator):
    document = {"id": "<b>&\"'", "chain": "<i>?#", "shop": {"number": 0}, "text": "</textarea><script>"}
    response = await operator.posts(client, "/documents?container=shops", documents=json.dumps(document))
    listing = await response.text()
    opened = await page(client, link(listing, "/documents/one"))
    assert json.loads(form_text(opened)) == document
    assert not re.search("<b>|<i>|<script>", listing + opened)


async def test_a_refused_form_keeps_what_was_typed(client, operator):
    response = await operator.posts(client, FORM, documents='{"id": "a"}')
    text = await response.text()
    assert (response.status, "Nothing was written" in text, form_text(text)) == (409, True, '{"id": "a"}')


async def test_the_form_needs_its_token(hotel, client, operator):
    response = await operator.posts(client, FORM, documents='{"id": "a", "customer": "c1"}', token="")
    assert (response.status, await read_document(hotel.services, "customers", "c1", "a")) == (403, None)


async def test_a_wrong_address_says_why(client):
    assert "needs a number" in await page(client, "/documents?container=numeric&partition=c1", 409)
    assert "Use one of: customers" in await page(client, "/documents?container=customer", 409)
    assert "does not exist" in await page(client, TOTAL + "s", 404)


async def test_a_deployed_environment_has_no_form_and_shows_fields_on_request(hotel, client, operator, monkeypatch):
    monkeypatch.setattr(Target, "is_deployed", True)
    listing, document = await page(client, "/documents"), await page(client, TOTAL)
    assert (">total<" in listing, "cents" in listing, "cents" in document) == (True, False, True)
    assert "<textarea" not in listing + document
    response = await operator.posts(client, FORM, documents='{"id": "a", "customer": "c1"}')
    assert (response.status, await read_document(hotel.services, "customers", "c1", "a")) == (409, None)
