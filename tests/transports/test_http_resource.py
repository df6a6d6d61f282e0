"""Tests GET and conditional PUT of documents. A repeated PUT changes nothing, and ETags prevent lost updates."""

import json
from dataclasses import replace
from typing import Any

import azure.functions as func
import pytest
from pydantic import BaseModel

from shared.app import IdempotentApp
from shared.idempotency import Create, Duplicate, TransientFailure
from shared.testing import Harness
from tests.support import examples
from tests.support.http_requests import problem_in, request
from tests.support.http_shop import Shop

ADA: dict[str, Any] = {"name": "Ada", "email": "ada@example.org", "registeredAt": "2026-01-31T12:00:00+00:00"}


def put(id: str = examples.CUSTOMER_ID, headers: dict[str, str] | None = None, **changes: Any) -> func.HttpRequest:
    """Return a PUT request whose body is the example customer `ADA`, with the fields in `changes` replaced."""
    return request(json.dumps(ADA | changes).encode(), method="PUT", headers=headers or {}, id=id)


async def test_a_repeated_put_gives_200_with_the_same_etag() -> None:
    shop = Shop()
    first, again = [await shop.put("customers", put()) for _ in range(2)]
    assert (first.status_code, again.status_code) == (201, 200)
    read = await shop.get("customers", put())
    assert first.headers["ETag"] == again.headers["ETag"] == read.headers["ETag"]
    assert json.loads(read.get_body()) == json.loads(first.get_body()) == ADA


async def test_replacing_a_document_requires_its_current_etag() -> None:
    shop = Shop()
    version = (await shop.put("customers", put())).headers["ETag"]
    assert problem_in(await shop.put("customers", put(name="Eve"))) == (428, "condition-missing")
    assert problem_in(await shop.put("customers", put(name="Eve", headers={"If-Match": '"0"'}))) == (412, "changed")
    changed = await shop.put("customers", put(name="Eve", headers={"If-Match": f'"0", {version}'}))
    assert (changed.status_code, json.loads(changed.get_body())["name"]) == (200, "Eve")
    assert problem_in(await shop.put("customers", put(headers={"If-Match": version}))) == (412, "changed")


async def test_wildcard_preconditions_check_whether_the_document_exists() -> None:
    shop = Shop()
    assert problem_in(await shop.put("customers", put(headers={"If-Match": "*"}))) == (412, "changed")
    assert (await shop.put("customers", put(headers={"If-None-Match": "*"}))).status_code == 201
    again = await shop.put("customers", put(headers={"If-None-Match": "*"}, name="Eve"))
    assert problem_in(again) == (412, "changed")


@pytest.mark.parametrize(("name", "status"), [("Ada", 200), ("Eve", 428)])
async def test_a_put_that_loses_a_race_succeeds_only_with_equal_content(name: str, status: int) -> None:
    shop = Shop()

    async def competing_put() -> None:
        await shop.put("customers", put(name="Ada"))

    shop.customers.on_commit = [competing_put]
    assert (await shop.put("customers", put(name=name))).status_code == status
    assert json.loads((await shop.get("customers", put())).get_body())["name"] == "Ada"


async def test_put_keeps_the_marker_of_the_message_that_created_the_document() -> None:
    shop = Shop()
    registration = examples.delivery(
        examples.register_customer_body(), source="customers", message_id=examples.CUSTOMER_ID
    )
    consumer = replace(shop.consumer("register_customer"), cache=None)  # like another worker, with no cached marker
    await consumer.consume(registration)
    version = (await shop.get("customers", put())).headers["ETag"]
    assert (await shop.put("customers", put(name="Eve", headers={"If-Match": version}))).status_code == 200
    assert isinstance(await consumer.consume(registration), Duplicate)


async def test_a_retry_after_a_lost_commit_response_succeeds_despite_its_precondition() -> None:
    shop = Shop()
    shop.customers.on_commit = ["lose the answer"]
    new = put(headers={"If-None-Match": "*"})
    assert problem_in(await shop.put("customers", new)) == (503, "unavailable")
    assert (await shop.put("customers", new)).status_code == 200


@pytest.mark.parametrize("id", ["marker-1", "a b", "a#"])
async def test_an_invalid_id_gets_404_without_a_store_call(id: str) -> None:
    """The id check also stops clients from reading or overwriting the library's own documents, such as markers."""
    shop = Shop()
    assert problem_in(await shop.get("customers", put(id))) == (404, "not-found")
    assert problem_in(await shop.put("customers", put(id))) == (404, "not-found")
    assert shop.customers.calls == []


async def test_invalid_requests_and_outages_get_problem_responses() -> None:
    shop = Shop()
    assert problem_in(await shop.put("customers", put(email="none"))) == (400, "malformed")
    assert problem_in(await shop.put("customers", put(name="a" * 70_000))) == (413, "too-large")
    assert problem_in(await shop.get("customers", put("nobody"))) == (404, "not-found")
    shop.customers.on_read = [TransientFailure("down")]
    assert problem_in(await shop.get("customers", put())) == (503, "unavailable")


class Note(BaseModel):
    type: str
    consumer: str


COUNTER_ID = "version-" + "0" * 40
COUNTER = {"type": "version", "consumer": "orders"}
NOTE = {"type": "note", "consumer": "Ada"}


def notes():
    """Return a harness whose resource accepts every id."""
    app = IdempotentApp(database="shop")
    container = app.container("notes", partition_key="/owner")
    app.resource("notes/{id}", name="note", container=container, model=Note, writable=True, is_name=bool)
    return Harness(app)


@pytest.mark.parametrize(
    ("id", "body", "status"),
    [(COUNTER_ID, NOTE, 201), (COUNTER_ID, COUNTER, 400), ("marker-1", NOTE, 404)],
    ids=["a document with the id of a counter", "a counter", "a marker"],
)
async def test_a_put_cannot_create_one_of_the_librarys_documents(id, body, status):
    assert (await notes().request("PUT", f"notes/{id}", body)).status_code == status


@pytest.mark.parametrize(("method", "status"), [("GET", 404), ("PUT", 400)])
async def test_no_request_reaches_a_version_counter(method, status):
    harness = notes()
    await harness._sandbox.stores["notes"].memory.commit(COUNTER_ID, [Create(COUNTER_ID, COUNTER)])

    response = await harness.request(method, f"notes/{COUNTER_ID}", NOTE, headers={"If-Match": "*"})
    assert response.status_code == status
