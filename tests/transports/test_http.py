"""Tests that an HTTP route creates one order per idempotency key, and that a retry gets the same response."""

import asyncio
import json

import azure.functions as func
import pytest

from shared.idempotency import (
    AlreadyExists,
    Blocked,
    Busy,
    DeliveryEnded,
    Failed,
    IdentityMismatch,
    Processed,
    Reason,
    Refused,
    Rejected,
    Stale,
    TransientFailure,
    Unaccounted,
    Uncertain,
    UnitOfWork,
)
from shared.transports import http_answers
from shared.transports.http import caller_of, key_in, response_to
from shared.transports.http_answers import created
from tests.support.handlers import OrderForm
from tests.support.http_requests import KEY, form, problem_in, request
from tests.support.http_shop import Shop


async def test_a_retry_gets_the_first_response() -> None:
    """A retry may reorder the JSON fields or put the idempotency key in quotes.

    It gets the same response, except for the `Idempotent-Replayed` header.
    """
    shop = Shop()
    first = await shop.post(request())
    reordered = json.dumps(dict(reversed(json.loads(form()).items()))).encode()
    again = await shop.post(request(reordered, headers={"Idempotency-Key": f'"{KEY}"'}))
    assert first.status_code == again.status_code == 201
    assert first.get_body() == again.get_body()
    order_id = json.loads(first.get_body())["orderId"]
    assert first.headers["Location"] == again.headers["Location"] == f"orders/{order_id}"
    assert [response.headers.get("Idempotent-Replayed") for response in (first, again)] == [None, "true"]
    stored = await shop.get("orders", request(method="GET", id=order_id))
    assert json.loads(stored.get_body())["total"] == json.loads(first.get_body())["total"] == "59.97"


def test_the_response_body_does_not_depend_on_stored_field_order() -> None:
    members = {"total": "1", "orderId": "web-1"}
    first, again = (
        response_to(Processed(result), created("{orderId}")) for result in (members, dict(reversed(members.items())))
    )
    assert first.get_body() == again.get_body()


async def test_two_concurrent_requests_create_one_order() -> None:
    shop = Shop()
    responses = await asyncio.gather(*(shop.post(request()) for _ in range(2)))
    assert {response.status_code for response in responses} == {201}
    assert len({response.get_body() for response in responses}) == 1
    assert sorted(response.headers.get("Idempotent-Replayed", "") for response in responses) == ["", "true"]


@pytest.mark.parametrize(
    "other",
    [
        request(form(currency="USD")),
        request(path="/api/ORDERS"),
        request(method="PATCH"),
    ],
    ids=["body", "path", "method"],
)
async def test_a_key_reused_for_another_request_gets_422(other: func.HttpRequest) -> None:
    shop = Shop()
    await shop.post(request())
    response = await shop.post(other)
    assert problem_in(response) == (422, "key-reused")
    assert json.loads(response.get_body())["detail"] == (
        "Use a new key for a new request. To retry, send the original request unchanged."
    )


async def test_callers_with_the_same_key_get_separate_orders() -> None:
    shop = Shop()
    callers = [
        {},
        {"x-functions-key": "one"},
        {"x-functions-key": "two"},
        {"x-ms-client-principal-id": "one", "x-functions-key": "one"},
    ]
    responses = [await shop.post(request(headers={"Idempotency-Key": KEY, **caller})) for caller in callers]
    assert len({response.get_body() for response in responses}) == len(callers)


def test_a_function_key_in_header_or_query_gives_the_same_hashed_caller() -> None:
    in_query = func.HttpRequest("POST", "https://shop.example", params={"code": "hunter2"}, body=b"")
    assert caller_of(in_query) == caller_of(request(headers={"X-Functions-Key": "hunter2"}))
    assert "hunter2" not in caller_of(in_query)


@pytest.mark.parametrize(
    ("header", "key"),
    [
        ("abc", "abc"),
        ('"abc"', "abc"),
        (r'"a\"b\\c"', r'a"b\c'),
        ("k" * 255, "k" * 255),
        ("k" * 256, None),
        (None, None),
        ("", None),
        ('""', None),
        ("a b", None),
        ("a, b", None),
        ("a,a", None),
        ('"a", "b"', None),
        ('"a', None),
        ("schlüssel", None),
        ("a\x00", None),
    ],
)
def test_idempotency_key_header_parsing(header: str | None, key: str | None) -> None:
    assert key_in(header) == key


@pytest.mark.parametrize("header", [None, "null", "00000000-0000-0000-0000-000000000000", "a, b"])
async def test_a_request_without_a_usable_key_gets_400_without_a_store_call(header: str | None) -> None:
    shop = Shop()
    response = await shop.post(request(headers={"Idempotency-Key": header} if header else {}))
    assert problem_in(response) == (400, "key-unusable")
    assert header or b"Send one Idempotency-Key" in response.get_body()
    assert shop.orders.calls == []


async def test_a_rejected_request_can_be_corrected_with_the_same_key() -> None:
    shop = Shop()
    assert problem_in(await shop.post(request(b'{"currency": 7}'))) == (400, "malformed")
    assert problem_in(await shop.post(request(b" " * 65_537))) == (413, "too-large")
    assert (await shop.post(request())).status_code == 201


async def test_a_lost_commit_response_gives_503_and_the_retry_is_replayed() -> None:
    shop = Shop()
    shop.orders.on_commit = ["lose the answer"]
    shop.orders.on_read = [TransientFailure("down", retry_after=30)]
    response = await shop.post(request())
    assert problem_in(response) == (503, "unavailable")
    assert response.headers["Retry-After"] == "30"
    assert (await shop.post(request())).headers["Idempotent-Replayed"] == "true"


async def test_a_store_that_hangs_gives_503_at_the_deadline(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http_answers, "ANSWER_SECONDS", 0.01)
    shop = Shop()
    shop.orders.on_commit = [asyncio.Event().wait]  # type: ignore[list-item]
    assert problem_in(await shop.post(request())) == (503, "unavailable")


async def test_a_programming_error_gives_500_and_is_only_detailed_in_the_log(caplog: pytest.LogCaptureFixture) -> None:

    async def broken(form: OrderForm, work: UnitOfWork) -> None:
        raise ZeroDivisionError("hunter2")

    shop = Shop()
    response = await shop.post(request(), handler=broken)
    assert problem_in(response) == (500, "failed")
    assert b"hunter2" not in response.get_body()
    assert "ZeroDivisionError" in caplog.text
    assert (await shop.post(request())).status_code == 201


REFUSALS = [
    (Rejected(each.reason, "why"), *expected)
    for each, *expected in [
        (AlreadyExists, 409, "already-exists"),
        (Blocked, 409, "blocked"),
        (Refused, 422, "refused"),
        (IdentityMismatch, 422, "identity-mismatch"),
        (Failed, 500, "failed"),
        (Unaccounted, 500, "unaccounted"),
        (Uncertain, 500, "uncertain"),
    ]
]


@pytest.mark.parametrize(
    ("outcome", "status", "type"), [*REFUSALS, (Busy("why"), 409, "busy"), (Stale("why"), 409, "superseded")]
)
def test_each_outcome_has_a_status_and_only_4xx_has_details(
    outcome: Rejected | Busy | Stale, status: int, type: str
) -> None:
    response = response_to(outcome, created("/"))
    assert problem_in(response) == (status, type)
    detail = json.loads(response.get_body()).get("detail")
    assert (detail is not None) == (status < 500)
    assert (detail == "why") == (status < 500 and type != "busy")
    assert ("Retry-After" in response.headers) == (type == "busy")


def test_every_rejection_reason_has_a_problem_type() -> None:
    assert set(http_answers.OF_REASON) == set(Reason)


async def test_a_request_is_reported_to_the_hook_with_the_consumer_name() -> None:
    shop = Shop()
    await shop.post(request())
    assert [event.consumer for event in shop.events if isinstance(event, DeliveryEnded)] == ["accept_order"]
