"""Charging for orders: what comes of a charge, and what each answer of the provider means."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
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
from shared.payments.http import HttpPayments
from shared.retail import payment_client as http
from shared.retail.events import OrderPlaced, order_of
from shared.retail.payments import CHARGE, Receipt, Till
from shared.stores.memory import MemoryStore
from tests import examples

TRACE = "00-" + "a" * 32 + "-" + "b" * 16 + "-01"
MOMENT = datetime(2026, 1, 31, 12, tzinfo=UTC)
TAKEN = {"id": "ch-1", "status": "taken", "orderId": examples.ORDER_ID}

CAME = examples.order_placed()
CAUSE = Origin(
    key=DeduplicationKey.of("test", CAME.source, "m1"), partition="1", delivery=CAME, traceparent=TRACE, at=MOMENT
)
ORDER = OrderPlaced.from_delivery(CAME)


@pytest.fixture
async def provider() -> AsyncIterator[Provider]:
    async with Provider.serving() as provider:
        yield provider


@pytest.fixture
def store() -> MemoryStore:
    return MemoryStore(partition_property="orderId")


@pytest.fixture
async def consumer(provider: Provider, store: MemoryStore) -> AsyncIterator[IdempotentConsumer[Any]]:
    """Charges through the provider, whose address may end in a slash."""
    payments = HttpPayments(lambda: provider.endpoint + "/")
    till = Till(payments)
    yield IdempotentConsumer(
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
    """Subject and body of what waits to be sent."""
    found = await store.unsent(datetime.fromtimestamp(0, UTC), datetime.now(UTC) + timedelta(hours=1))
    waiting = [Unsent.read(document.body, partition=partition, etag=document.etag) for partition, document in found]
    return [(each.message.subject, json.loads(each.message.body)) for each in waiting if each and each.message]


@pytest.mark.parametrize(
    ("limit", "status", "subject"), [("12.30", "taken", "PaymentTaken"), ("12.29", "declined", "PaymentDeclined")]
)
async def test_an_order_is_charged_once_and_everybody_learns_how_it_went(
    provider: Provider, store: MemoryStore, consumer: IdempotentConsumer[Any], limit: str, status: str, subject: str
) -> None:
    """To be declined is a result like the other: written down, published, and not tried again."""
    provider.switches.limit = limit
    for expected in (Processed, Duplicate):
        assert isinstance(await consumer.consume(CAME), expected)
    [entry] = provider.books.entries()
    assert (entry.charge.order_id, entry.charge.amount, entry.status) == (examples.ORDER_ID, "12.30", status)
    receipt = await store.read(examples.ORDER_ID, f"{examples.ORDER_ID}-payment")
    assert receipt is not None
    assert (receipt.body["status"], receipt.body["amount"], receipt.body["chargeId"]) == (status, "12.30", "ch-1")
    assert await published(store) == [(subject, {"orderId": examples.ORDER_ID, "chargeId": "ch-1"})]


@pytest.mark.parametrize("when", When)
@pytest.mark.parametrize("effect", [{"status": 503}, {"drop": True}])
async def test_a_provider_that_fails_charges_once_all_the_same(
    provider: Provider, consumer: IdempotentConsumer[Any], when: When, effect: dict[str, Any]
) -> None:
    """Before it has charged or after it, and even if it ignores keys: it is asked."""
    provider.switches.honours_keys = False
    provider.faults.add(Fault(call="charge", when=when, **effect))
    assert isinstance(await consumer.consume(CAME), Processed)
    assert len(provider.books.entries()) == 1


@asynccontextmanager
async def answering(
    status: int, body: bytes = b"", headers: dict[str, str] | None = None
) -> AsyncIterator[tuple[HttpPayments, list[web.BaseRequest]]]:
    """The adapter in front of whoever answers so, and what that one was asked."""
    asked: list[web.BaseRequest] = []

    async def answer(request: web.BaseRequest) -> web.Response:
        asked.append(request)
        return web.Response(status=status, body=body, headers=headers)

    runner = web.ServerRunner(web.Server(answer))
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    payments = HttpPayments(lambda: f"http://127.0.0.1:{runner.addresses[0][1]}/v1")
    try:
        yield payments, asked
    finally:
        await payments.close()
        await runner.cleanup()


async def test_a_charge_carries_its_key_and_its_trace() -> None:
    """The effect's key, not the message's."""
    async with answering(201, json.dumps(TAKEN).encode()) as (payments, asked):
        assert await payments.charge(ORDER, "k1", CAUSE) == Receipt("ch-1", True)
        [request] = asked
    assert (request.method, request.path) == ("POST", "/v1/charges")
    assert (request.headers["Idempotency-Key"], request.headers["traceparent"]) == ('"k1"', TRACE)


@pytest.mark.parametrize("status", [400, 422])
async def test_a_charge_that_can_never_be_made_is_refused(status: int) -> None:
    """The description has the status and nothing of what was answered."""
    async with answering(status, b"secret") as (payments, _):
        with pytest.raises(Refused, match=str(status)) as refusal:
            await payments.charge(ORDER, "k1", CAUSE)
    assert "secret" not in refusal.value.description


@pytest.mark.parametrize("status", [204, 302, 401, 403, 404, 409, 429, 500, 501, 503])
async def test_any_other_status_says_nothing_of_the_charge(status: int) -> None:
    """Also where an operator has to mend something: messages wait."""
    async with answering(status, b"", {"Retry-After": "7", "Location": "/"}) as (payments, asked):
        with pytest.raises(TransientFailure) as failure:
            await payments.charge(ORDER, "k1", CAUSE)
        assert len(asked) == 1
    assert failure.value.retry_after == (7.0 if status in (429, 500, 503) else None)
    assert isinstance(failure.value, NotPerformed) == (status == 429)


@pytest.mark.parametrize(
    "body",
    [b"", b"{", b"[]", b'{"id": "ch-1"}', b'{"id": "ch-1", "status": "secret"}', b" " * 20_000 + b"{}"],
    ids=["empty", "cut", "list", "no status", "unknown status", "too large"],
)
async def test_an_answer_that_cannot_be_read_says_nothing_of_the_charge(body: bytes) -> None:
    """And is not quoted."""
    async with answering(201, body) as (payments, _):
        for call in (payments.charge(ORDER, "k1", CAUSE), payments.find("k1")):
            with pytest.raises(TransientFailure, match="read") as failure:
                await call
            assert "secret" not in str(failure.value)


async def test_what_became_of_a_key_is_known_or_not() -> None:
    """Nothing was charged; nobody can say; and it is under way, so that nobody may charge again."""
    async with answering(404) as (payments, _):
        assert await payments.find("k1") is None
    async with answering(501) as (payments, _):
        with pytest.raises(CannotSay):
            await payments.find("k1")
    async with answering(409) as (payments, _):
        with pytest.raises(TransientFailure, match="409"):
            await payments.find("k1")


async def test_a_provider_that_is_not_there_or_silent_is_an_outage(
    provider: Provider, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Every call has a deadline."""
    monkeypatch.setattr(http, "_DEADLINE", aiohttp.ClientTimeout(total=0.1))
    provider.faults.add(Fault(hold=True))
    for url in ("http://127.0.0.1:1", provider.endpoint):
        payments = HttpPayments(lambda url=url: url)
        async with asyncio.timeout(10):
            with pytest.raises(TransientFailure, match="did not respond"):
                await payments.charge(ORDER, "k1", CAUSE)
        await payments.close()
