"""Orders over HTTP: one order for each key, the same answer each time, and a status that promises something."""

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
from tests.handlers import OrderForm
from tests.http_requests import KEY, form, problem_in, request
from tests.http_shop import Shop


async def test_a_request_that_comes_again_gets_the_first_answer() -> None:
    """Status, location and body are the same, whatever the spelling of body and key; only a header tells."""
    shop = Shop()
    first = await shop.post(request())
    reordered = json.dumps(dict(reversed(json.loads(form()).items()))).encode()
    again = await shop.post(request(reordered, headers={"Idempotency-Key": f'"{KEY}"'}))
    assert first.status_code == again.status_code == 201
    assert first.get_body() == again.get_body()
    order_id = json.loads(first.get_body())["orderId"]
    assert first.headers["Location"] == again.headers["Location"] == f"orders/{order_id}"
    assert [answer.headers.get("Idempotent-Replayed") for answer in (first, again)] == [None, "true"]
    stored = await shop.get("orders", request(method="GET", id=order_id))
    assert json.loads(stored.get_body())["total"] == json.loads(first.get_body())["total"] == "59.97"


def test_an_answer_is_the_same_in_whatever_order_a_database_has_its_members() -> None:
    """Byte for byte."""
    members = {"total": "1", "orderId": "web-1"}
    first, again = (
        response_to(Processed(result), created("{orderId}")) for result in (members, dict(reversed(members.items())))
    )
    assert first.get_body() == again.get_body()


async def test_two_requests_at_once_make_one_order() -> None:
    """Whoever comes second gets the order of the first."""
    shop = Shop()
    answers = await asyncio.gather(*(shop.post(request()) for _ in range(2)))
    assert {answer.status_code for answer in answers} == {201}
    assert len({answer.get_body() for answer in answers}) == 1
    assert sorted(answer.headers.get("Idempotent-Replayed", "") for answer in answers) == ["", "true"]


@pytest.mark.parametrize(
    "other",
    [
        request(form(currency="USD")),
        request(path="/api/ORDERS"),
        request(method="PATCH"),
    ],
    ids=["body", "path", "method"],
)
async def test_a_key_is_for_one_request(other: func.HttpRequest) -> None:
    """Another body, path or method under a known key is refused, and not answered with what it did not ask for."""
    shop = Shop()
    await shop.post(request())
    response = await shop.post(other)
    assert problem_in(response) == (422, "key-reused")
    assert json.loads(response.get_body())["detail"] == (
        "Use a new key for a new request. To retry, send the original request unchanged."
    )


async def test_two_callers_with_one_key_never_meet() -> None:
    """Each gets an order, and neither the other's."""
    shop = Shop()
    callers = [
        {},
        {"x-functions-key": "one"},
        {"x-functions-key": "two"},
        {"x-ms-client-principal-id": "one", "x-functions-key": "one"},
    ]
    answers = [await shop.post(request(headers={"Idempotency-Key": KEY, **caller})) for caller in callers]
    assert len({answer.get_body() for answer in answers}) == len(callers)


def test_a_function_key_says_who_calls_wherever_it_stands_and_is_not_told() -> None:
    """In the header as in the query; what is kept of it is a digest."""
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
def test_what_a_key_is(header: str | None, key: str | None) -> None:
    """Visible characters, quoted or not, and one of them."""
    assert key_in(header) == key


@pytest.mark.parametrize("header", [None, "null", "00000000-0000-0000-0000-000000000000", "a, b"])
async def test_a_request_without_a_usable_key_makes_nothing(header: str | None) -> None:
    """400 says so, and the store is not asked."""
    shop = Shop()
    answer = await shop.post(request(headers={"Idempotency-Key": header} if header else {}))
    assert problem_in(answer) == (400, "key-unusable")
    assert shop.orders.calls == []


async def test_a_refused_request_may_be_corrected_under_its_key() -> None:
    """What is refused is not kept: nothing was done."""
    shop = Shop()
    assert problem_in(await shop.post(request(b'{"currency": 7}'))) == (400, "malformed")
    assert problem_in(await shop.post(request(b" " * 65_537))) == (413, "too-large")
    assert (await shop.post(request())).status_code == 201


async def test_an_outage_is_told_with_when_to_come_again_and_leaves_no_half_truth() -> None:
    """Also when the commit happened and only its answer was lost: the next request is answered with the order."""
    shop = Shop()
    shop.orders.on_commit = ["lose the answer"]
    shop.orders.on_read = [TransientFailure("down", retry_after=30)]
    answer = await shop.post(request())
    assert problem_in(answer) == (503, "unavailable")
    assert answer.headers["Retry-After"] == "30"
    assert (await shop.post(request())).headers["Idempotent-Replayed"] == "true"


async def test_who_waits_too_long_is_told_so(monkeypatch: pytest.MonkeyPatch) -> None:
    """A database that never answers does not keep a client."""
    monkeypatch.setattr(http_answers, "ANSWER_SECONDS", 0.01)
    shop = Shop()
    shop.orders.on_commit = [asyncio.Event().wait]  # type: ignore[list-item]
    assert problem_in(await shop.post(request())) == (503, "unavailable")


async def test_a_programming_error_says_nothing_of_itself(caplog: pytest.LogCaptureFixture) -> None:
    """500 without details, the whole of it in the log, and another try under the same key is a new one."""

    async def broken(form: OrderForm, work: UnitOfWork) -> None:
        raise ZeroDivisionError("hunter2")

    shop = Shop()
    answer = await shop.post(request(), handler=broken)
    assert problem_in(answer) == (500, "failed")
    assert b"hunter2" not in answer.get_body()
    assert "ZeroDivisionError" in caplog.text
    assert (await shop.post(request())).status_code == 201


REFUSALS = [
    (Rejected(each.reason, "why"), *told)
    for each, *told in [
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
def test_every_end_has_its_answer(outcome: Rejected | Busy | Stale, status: int, type: str) -> None:
    """Details are told of what a client can mend, and not of what went wrong here."""
    answer = response_to(outcome, created("/"))
    assert problem_in(answer) == (status, type)
    assert (json.loads(answer.get_body()).get("detail") == "why") == (status < 500)
    assert ("Retry-After" in answer.headers) == (type == "busy")


def test_no_reason_lacks_an_answer() -> None:
    """A new reason needs a line in the table."""
    assert set(http_answers.OF_REASON) == set(Reason)


async def test_telemetry_hears_of_each_request() -> None:
    """By the consumer's name, as of messages."""
    shop = Shop()
    await shop.post(request())
    assert [event.consumer for event in shop.events if isinstance(event, DeliveryEnded)] == ["accept_order"]
