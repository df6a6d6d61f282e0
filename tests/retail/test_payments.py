"""Tests the payment consumer, and how its HTTP client interprets each response from the payment provider."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

import aiohttp
import pytest
from aiohttp import web

from local.payments import Provider
from local.payments.requests import Fault, When
from shared.idempotency import (
    CannotSay,
    DeduplicationKey,
    Duplicate,
    Effect,
    IdempotentConsumer,
    InboxMarker,
    NotPerformed,
    Origin,
    Processed,
    Refused,
    RetentionWindow,
    TransientFailure,
    Unsent,
)
from shared.retail import payment_client as http
from shared.retail.events import OrderPlaced, order_of
from shared.retail.payment_client import HttpPayments
from shared.retail.payments import CHARGE, Receipt, Till
from shared.stores.memory import MemoryStore
from tests.support import examples
from tests.support.cancelled_connects import NO_HARM, STEPS, cancel_connects
from tests.support.consumers import build_consumer, changed_consumer

TRACE = "00-" + "a" * 32 + "-" + "b" * 16 + "-01"
MOMENT = datetime(2026, 1, 31, 12, tzinfo=UTC)
TAKEN = {"id": "ch-1", "status": "taken", "orderId": examples.ORDER_ID}

DELIVERY = examples.order_placed()
CAUSE = Origin(
    key=DeduplicationKey.of("test", DELIVERY.source, "m1"),
    partition="1",
    delivery=DELIVERY,
    traceparent=TRACE,
    at=MOMENT,
)
ORDER = OrderPlaced.from_delivery(DELIVERY)


@pytest.fixture
async def provider() -> AsyncIterator[Provider]:
    async with Provider.serving() as provider:
        yield provider


@pytest.fixture
def store() -> MemoryStore:
    return MemoryStore(partition_property="orderId")


@pytest.fixture
async def consumer(provider: Provider, store: MemoryStore) -> AsyncIterator[IdempotentConsumer[Any]]:
    """Build the payment consumer. The provider's URL ends in a slash, to check that the client accepts one."""
    payments = HttpPayments(lambda: provider.endpoint + "/")
    till = Till(payments)
    yield build_consumer(
        name="charge_payment",
        parse=OrderPlaced.from_delivery,
        partition=order_of,
        handler=till.charge_payment,
        store=store,
        placement=InboxMarker(RetentionWindow(60)),
        publishes=(examples.ORDER_EVENTS,),
        effects=(Effect(name=CHARGE, look_up=till.look_up),),
    )
    await payments.close()


async def published(store: MemoryStore) -> list[tuple[str | None, Any]]:
    """Return the subject and body of each unsent outbox message."""
    found = await store.unsent(datetime.fromtimestamp(0, UTC), datetime.now(UTC) + timedelta(hours=1))
    waiting = [Unsent.read(document.body, partition=partition, etag=document.etag) for partition, document in found]
    return [(each.message.subject, json.loads(each.message.body)) for each in waiting if each and each.message]


@pytest.mark.parametrize(
    ("limit", "status", "subject"), [("12.30", "taken", "PaymentTaken"), ("12.29", "declined", "PaymentDeclined")]
)
async def test_order_is_charged_once_and_the_result_is_published(
    provider: Provider, store: MemoryStore, consumer: IdempotentConsumer[Any], limit: str, status: str, subject: str
) -> None:
    """A declined charge is stored and published like a successful one, and is not retried."""
    provider.switches.limit = limit
    for expected in (Processed, Duplicate):
        assert isinstance(await consumer.consume(DELIVERY), expected)
    [entry] = provider.books.entries()
    assert (entry.charge.order_id, entry.charge.amount, entry.status) == (examples.ORDER_ID, "12.30", status)
    receipt = await store.read(examples.ORDER_ID, f"{examples.ORDER_ID}-payment")
    assert receipt is not None
    assert (receipt.body["status"], receipt.body["amount"], receipt.body["chargeId"]) == (status, "12.30", "ch-1")
    assert await published(store) == [(subject, {"orderId": examples.ORDER_ID, "chargeId": "ch-1"})]


@pytest.mark.parametrize("when", When)
@pytest.mark.parametrize("effect", [{"status": 503}, {"drop": True}])
async def test_order_is_charged_once_if_the_provider_fails_before_or_after_charging(
    provider: Provider, consumer: IdempotentConsumer[Any], when: When, effect: dict[str, Any]
) -> None:
    """This provider ignores idempotency keys, so the app must check whether a charge succeeded before retrying it."""
    provider.switches.honours_keys = False
    provider.faults.add(Fault(call="charge", when=when, **effect))
    # A charge that is not found may still arrive until its deadline, so the consumer waits that long.
    [charge] = consumer.effects
    consumer = changed_consumer(consumer, effects=(replace(charge, deadline=timedelta(seconds=2)),))
    assert isinstance(await consumer.consume(DELIVERY), Processed)
    assert len(provider.books.entries()) == 1


@asynccontextmanager
async def stub_provider(
    status: int, body: bytes = b"", headers: dict[str, str] | None = None
) -> AsyncIterator[tuple[HttpPayments, list[web.BaseRequest]]]:
    """Start a server that always sends this response. Yield a client for it and the list of received requests."""
    requests: list[web.BaseRequest] = []

    async def respond(request: web.BaseRequest) -> web.Response:
        requests.append(request)
        return web.Response(status=status, body=body, headers=headers)

    runner = web.ServerRunner(web.Server(respond))
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    payments = HttpPayments(lambda: f"http://127.0.0.1:{runner.addresses[0][1]}/v1")
    try:
        yield payments, requests
    finally:
        await payments.close()
        await runner.cleanup()


async def test_charge_request_has_idempotency_key_and_traceparent() -> None:
    """`Idempotency-Key` holds the key that was passed to `charge`, not the message's deduplication key."""
    async with stub_provider(201, json.dumps(TAKEN).encode()) as (payments, requests):
        assert await payments.charge(ORDER, "k1", CAUSE) == Receipt("ch-1", True)
        [request] = requests
    assert (request.method, request.path) == ("POST", "/v1/charges")
    assert (request.headers["Idempotency-Key"], request.headers["traceparent"]) == ('"k1"', TRACE)


@pytest.mark.parametrize("status", [400, 422])
async def test_permanent_failure_status_raises_refused(status: int) -> None:
    """The exception's description contains the HTTP status, but not the response body."""
    async with stub_provider(status, b"secret") as (payments, _):
        with pytest.raises(Refused, match=str(status)) as refusal:
            await payments.charge(ORDER, "k1", CAUSE)
    assert "secret" not in refusal.value.description


@pytest.mark.parametrize("status", [204, 302, 401, 403, 404, 409, 429, 500, 501, 503])
async def test_any_other_status_is_a_transient_failure(status: int) -> None:
    """Even a configuration error such as 401 is transient, so that messages are retried until an operator fixes it."""
    async with stub_provider(status, b"", {"Retry-After": "7", "Location": "/"}) as (payments, requests):
        with pytest.raises(TransientFailure) as failure:
            await payments.charge(ORDER, "k1", CAUSE)
        assert len(requests) == 1
    assert failure.value.retry_after == (7.0 if status in (429, 500, 503) else None)
    assert isinstance(failure.value, NotPerformed) == (status == 429)


@pytest.mark.parametrize(
    "body",
    [b"", b"{", b"[]", b'{"id": "ch-1"}', b'{"id": "ch-1", "status": "secret"}', b" " * 20_000 + b"{}"],
    ids=["empty", "cut", "list", "no status", "unknown status", "too large"],
)
async def test_unreadable_response_is_a_transient_failure_and_is_not_quoted(body: bytes) -> None:
    async with stub_provider(201, body) as (payments, _):
        for call in (payments.charge(ORDER, "k1", CAUSE), payments.find("k1")):
            with pytest.raises(TransientFailure, match="read") as failure:
                await call
            assert "secret" not in str(failure.value)


async def test_find_distinguishes_not_found_unsupported_and_in_progress() -> None:
    """Status 409 means that the charge is in progress. Treating it as "not found" would allow a second charge."""
    async with stub_provider(404) as (payments, _):
        assert await payments.find("k1") is None
    async with stub_provider(501) as (payments, _):
        with pytest.raises(CannotSay):
            await payments.find("k1")
    async with stub_provider(409) as (payments, _):
        with pytest.raises(TransientFailure, match="409"):
            await payments.find("k1")


async def test_unreachable_or_hanging_provider_is_a_transient_failure(
    provider: Provider, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(http, "_DEADLINE", aiohttp.ClientTimeout(total=0.1))
    provider.faults.add(Fault(hold=True))
    for url in ("http://127.0.0.1:1", provider.endpoint):
        payments = HttpPayments(lambda url=url: url)
        async with asyncio.timeout(10):
            with pytest.raises(TransientFailure, match="did not respond"):
                await payments.charge(ORDER, "k1", CAUSE)
        await payments.close()


async def look_up_a_charge(port: int) -> None:
    payments = HttpPayments(lambda: f"http://127.0.0.1:{port}")
    try:
        await payments.find("k1")
    finally:
        await payments.close()


CLIENTS = {"payments": look_up_a_charge}


async def test_a_cancelled_connect_closes_no_other_file_under_uvloop() -> None:
    report = await cancel_connects(__name__, "uvloop", {"payments": STEPS})
    assert report["payments"]["harm"] == NO_HARM
    assert report["payments"]["cancelled in"]["takeover"]
