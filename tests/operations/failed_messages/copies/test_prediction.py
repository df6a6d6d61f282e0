"""Tests the check that predicts, before a failed message is resubmitted, whether its consumer would process it."""

from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest

from shared.app import Adapters, Runtime
from shared.idempotency import (
    Delivery,
    IdempotentConsumer,
    InboxMarker,
    Outcome,
    RetentionWindow,
    Stale,
    lift_refusal,
    open_claims,
)
from shared.operations.failed_messages.copies.prediction import Advice, Prediction, predict, read_only
from shared.operations.failed_messages.repair.results import Result
from shared.operations.risks import Risk, RiskKind
from shared.operations.text import with_arguments
from shared.stores.memory import MemoryStore
from tests.support import examples, hotel
from tests.support.clock import ManualClock
from tests.support.consumers import build_consumer
from tests.support.handlers import PlaceOrder, order_id_of, place_order

KEPT = timedelta(days=28)


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def consumer(clock: ManualClock) -> IdempotentConsumer[Any]:
    return build_consumer(
        name="place_order",
        parse=PlaceOrder.from_delivery,
        partition=order_id_of,
        handler=place_order,
        store=MemoryStore(partition_property="orderId", clock=clock),
        placement=InboxMarker(RetentionWindow(int(KEPT.total_seconds()))),
        publishes=(examples.ORDER_EVENTS,),
        clock=clock,
    )


async def advice(consumer: IdempotentConsumer[Any], *deliveries: Any, **given: Any) -> tuple[Advice, str]:
    [prediction] = await predict(consumer, [deliveries], **given)
    return prediction.advice, with_arguments(prediction.why, prediction.remedy.arguments if prediction.remedy else ())


async def test_the_advice_depends_on_the_marker(consumer, clock) -> None:
    """The prediction says whether to resubmit a message, and writes nothing to the store.

    It is SEND for a new message, DONE for a processed one, and SKIP if the id was processed with different content.
    """
    order = examples.delivery(attempt=2, enqueued_at=clock.now())
    for _ in range(2):
        assert (await advice(consumer, order))[0] is Advice.SEND
    _: Outcome = await consumer.consume(order)
    assert (await advice(consumer, order))[0] is Advice.DONE
    other = replace(order, body=examples.place_order_body(lines=1))
    left, why = await advice(consumer, other)
    assert (left, why.split(":")[0]) == (Advice.SKIP, "FingerprintMismatch")


async def test_a_message_older_than_the_retention_is_sent_only_on_request(consumer, clock) -> None:
    """An old message's deduplication marker may have expired, so resubmitting it could process it twice."""
    order = examples.delivery(attempt=2, enqueued_at=clock.now())
    await consumer.consume(order)
    clock.advance(KEPT.total_seconds() + 1)
    left, why = await advice(consumer, order)
    assert (left, "--beyond-retention" in why) == (Advice.SKIP, True)
    assert (await advice(consumer, order, beyond_retention=True))[0] is Advice.SEND


async def test_a_message_with_several_events_gets_one_prediction(consumer) -> None:
    """A message is not resubmitted (SKIP) if any of its events would fail or could be processed twice.

    Otherwise it is resubmitted (SEND) if any event is new. If none is new, or it has no events, it is DONE.
    """
    done, new = examples.delivery(attempt=2), examples.delivery(examples.place_order_body("2"), message_id="2/placed")
    bad = examples.delivery(b"{", message_id="3/placed")
    await consumer.consume(done)
    assert (await advice(consumer, done, new))[0] is Advice.SEND
    assert (await advice(consumer, done, new, bad))[0] is Advice.SKIP
    assert (await advice(consumer))[0] is Advice.DONE


async def test_an_open_claim_is_resubmitted_and_a_dry_run_does_not_change_it() -> None:
    store = MemoryStore(partition_property="room")
    consumer = Runtime(hotel.app, {}, Adapters(store=lambda _: store)).consumers["bookings"].consumer
    message = Delivery(source="bookings", message_id="m", body=hotel.booking("1", fault="Unaccounted"), attempt=2)
    await consumer.consume(message)
    [claim] = [each async for each in open_claims(consumer)]
    await lift_refusal(consumer, "1", claim.document.id)
    before = await store.read("1", claim.document.id)
    assert (await advice(consumer, message))[0] is Advice.SEND
    assert [type(each) for each in await read_only(consumer).consume_all([message] * 2)] == [Stale] * 2
    assert await store.read("1", claim.document.id) == before


async def test_a_processed_message_is_done_even_if_its_marker_is_due_for_renewal(consumer, clock) -> None:
    renewing = replace(consumer, renews=True)
    order = examples.delivery(attempt=2, enqueued_at=clock.now())
    await renewing.consume(order)
    clock.advance(KEPT.total_seconds() - 1)
    assert (await advice(renewing, order))[0] is Advice.DONE


async def test_a_risk_replaces_a_reassurance_but_no_other_reason(consumer, clock) -> None:
    new = examples.delivery(enqueued_at=clock.now())
    old = examples.delivery(enqueued_at=clock.now() - KEPT)
    reassuring, warning = await predict(consumer, [[new], [old]], beyond_retention=True)

    assert reassuring.text == "Not previously processed."
    assert reassuring.with_risk(RiskKind.OVERWRITE, "A risk.").text == "A risk."
    assert warning.with_risk(RiskKind.OVERWRITE, "A risk.").text == f"{warning.why} A risk."


RISK = Risk(RiskKind.OVERWRITE, "A risk.")


@pytest.mark.parametrize(
    ("prediction", "remarks"),
    [
        (Prediction(Advice.SEND, "Why.").with_remark("A remark."), ["A remark."]),
        (Prediction(Advice.SEND, "Why.").with_remark(""), []),
        (Prediction(Advice.DONE, "Why.").with_remark("A remark."), []),
        (Prediction(Advice.SEND, "Why.", risks=(RISK,)), ["A risk."]),
        (Prediction(Advice.SKIP, "Why.", risks=(RISK,)), ["Why."]),
        (Prediction(Advice.SKIP, "Why."), []),
    ],
)
def test_a_result_has_remarks_only_on_a_copy_or_on_a_refused_risk(prediction, remarks) -> None:
    """The audit trail keeps the original of a message with a remark, and a long report still prints the remark."""
    assert Result.of("orders:1", prediction).remarks == remarks
