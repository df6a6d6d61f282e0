"""Tests that logs name an event without a message id by its declared identity."""

import logging

from shared.idempotency import Processed, TransientFailure
from tests.support.counter import Bench, delivery, parse
from tests.support.listening import Listener


async def test_a_retry_and_the_outcome_are_logged_with_the_declared_identity(caplog):
    failures = [TransientFailure("Not yet.")]

    async def handle(message, work):
        if failures:
            raise failures.pop()

    consumer = Bench().consumer(
        handler=handle, identity=lambda each: (parse(each)["meter"], 7), hook=Listener().telemetry.hook
    )
    with caplog.at_level(logging.INFO, logger="idempotency"):
        assert await consumer.consume(delivery({"meter": "north"}, message_id=None)) == Processed(None)
    assert [(each.event, each.messageId) for each in caplog.records] == [
        ("Retrying", "north 7"),
        ("DeliveryEnded", "north 7"),
    ]
    assert all('"north 7"' in message for message in caplog.messages)
