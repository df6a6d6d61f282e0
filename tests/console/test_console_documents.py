"""The console lists and shows documents, and has a form that writes them only for local services."""

import html
import json
import re

import pytest
from aiohttp.test_utils import TestClient, TestServer

from shared.console.server import site
from shared.operations.audit.trail import find_actions
from shared.operations.database import seeding
from shared.operations.database.documents import read_document
from shared.operations.environment.target import Target
from tests.support.console import value_of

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


def editor_of(text):
    """Return the address and the version with which a document's page saves."""
    address = html.unescape(re.search('method="post" action="([^"]+)"', text)[1])
    return address, value_of("version", text)


async def test_a_change_between_the_check_and_the_write_is_a_conflict(hotel, client, operator, monkeypatch):
    address, version = editor_of(await page(client, TOTAL))
    commit = seeding._commit

    async def after_a_handler(*arguments):
        await hotel.deliver(b'{"customer": "c1", "version": 2}', "later", "customers")
        return await commit(*arguments)

    monkeypatch.setattr(seeding, "_commit", after_a_handler)
    response = await operator.posts(client, address, version=version, documents='{"id": "total", "customer": "c1"}')

    assert response.status == 409
    assert (await read_document(hotel.services, "customers", "c1", "total"))["cents"] == 1_000
    assert [action.outcome for action in await find_actions(hotel.services)] == ["failed"]


async def test_a_document_that_was_not_opened_is_not_replaced(hotel, client, operator):
    response = await operator.posts(client, FORM, documents='{"id": "total", "customer": "c1"}')

    assert response.status == 409
    assert (await read_document(hotel.services, "customers", "c1", "total"))["cents"] == 500


async def test_invalid_json_returns_to_the_editor_which_can_then_save(hotel, client, operator):
    address, version = editor_of(await page(client, TOTAL))
    refused = await (await operator.posts(client, address, version=version, documents='{"id": ')).text()
    assert (form_text(refused), "<table" in refused) == ('{"id": ', False)

    address, version = editor_of(refused)
    await operator.posts(client, address, version=version, documents='{"id": "total", "customer": "c1", "cents": 7}')
    assert (await read_document(hotel.services, "customers", "c1", "total"))["cents"] == 7


@pytest.mark.parametrize("mistake", ['{"id": "total" "customer": "c1"}', '{"id": "total", "customer": "c2"}'])
async def test_an_editor_that_has_shown_an_error_still_notices_another_change(hotel, client, operator, mistake):
    address, version = editor_of(await page(client, TOTAL))
    await hotel.deliver(b'{"customer": "c1", "version": 2}', "later", "customers")
    address, version = editor_of(
        await (await operator.posts(client, address, version=version, documents=mistake)).text()
    )

    response = await operator.posts(client, address, version=version, documents='{"id": "total", "customer": "c1"}')

    assert (response.status, "has changed since" in await response.text()) == (409, True)
    assert (await read_document(hotel.services, "customers", "c1", "total"))["cents"] == 1_000


@pytest.mark.parametrize(("partition", "id"), [("c2", "total"), ("c1", "sum")])
async def test_the_editor_refuses_another_partition_key_or_id(hotel, client, operator, partition, id):
    address, version = editor_of(await page(client, TOTAL))
    moved = json.dumps({"id": id, "customer": partition})

    response = await operator.posts(client, address, version=version, documents=moved)

    assert (response.status, form_text(await response.text())) == (409, moved)
    assert await read_document(hotel.services, "customers", partition, id) is None


async def test_the_audit_trail_keeps_the_document_that_a_save_has_replaced(hotel, client, operator):
    address, version = editor_of(await page(client, TOTAL))
    await operator.posts(client, address, version=version, documents='{"id": "total", "customer": "c1", "cents": 7}')

    [action] = await find_actions(hotel.services)
    assert (action.action, action.subject, action.outcome) == ("put", "customers/c1/total", "succeeded")
    original = await page(client, link(await page(client, "/audit?id=c1"), "/audit/original"))
    assert '"cents": 500' in html.unescape(original)
    assert (await hotel.cli.json("audit", "show", action.subject))["original"]["document"]["cents"] == 500
    assert "put" in [event["what"] for event in (await hotel.cli.json("explain", "c1"))["events"]]


@pytest.mark.parametrize("container", ["customers", "accounts"])
async def test_the_pages_of_a_container_list_each_document_once(client, operator, monkeypatch, container):
    monkeypatch.setattr("shared.console.documents._LIMIT", 2)
    ids = [f"note-{number}" for number in range(5)]
    added = json.dumps([{"id": id, "customer": "c2"} for id in ids])
    pages = [await (await operator.posts(client, f"/documents?container={container}", documents=added)).text()]

    while following := re.search('rel="next" href="([^"]+)"', pages[-1]):
        pages.append(await page(client, html.unescape(following[1])))

    assert (len(pages), sorted(re.findall(r">(note-\d)<", "".join(pages)))) == (3, ids)


@pytest.mark.parametrize("customer", [" c3 ", "c3"], ids=["in the partition", "pasted with it"])
async def test_a_partition_is_found_with_outer_spaces(client, operator, customer):
    await operator.posts(client, FORM, documents=json.dumps({"id": "note", "customer": customer}))
    assert ">note<" in await page(client, f"{FORM}&partition=%20c3%20")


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
