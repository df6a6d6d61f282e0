"""Tests how a delivery is named if its type is unknown, its id may be shared, or its id is no longer accepted."""

from dataclasses import replace

import pytest

from shared.idempotency import DeduplicationKey, Duplicate, Fingerprint, Malformed, Reason
from shared.idempotency.config.handler import message_id
from shared.idempotency.config.routing import Routing
from shared.idempotency.markers.identified_message import IdentifiedMessage
from shared.idempotency.markers.marker import LEGACY_IDENTITY
from shared.idempotency.ordering.missing import traits_of
from shared.idempotency.processing.identification import session_entry
from tests.support.counter import delivery


def order_number(_delivery):
    return "order-7"


def routed(bench, identity, *subjects):
    consumer = bench.consumer(identity=identity)
    return replace(consumer, handlers=consumer.handlers * len(subjects), routing=Routing([[each] for each in subjects]))


@pytest.mark.parametrize(
    ("identity", "subjects", "expected"),
    [(order_number, ["Paid"], "order-7"), (message_id, ["Paid", "Shipped"], "m1")],
    ids=["one handler", "handlers that use the message id"],
)
def test_an_unknown_type_has_an_identity_if_all_handlers_share_one(inbox, identity, subjects, expected):
    assert routed(inbox, identity, *subjects).identity_of(replace(delivery(), subject="Lost")) == expected


def test_an_unknown_type_has_no_identity_if_that_depends_on_the_handler(inbox):
    with pytest.raises(Malformed, match="No handler takes"):
        routed(inbox, order_number, "Paid", "Shipped").identity_of(replace(delivery(), subject="Lost"))


@pytest.mark.parametrize(
    ("options", "has_traits"),
    [
        ({"identity": order_number, "valid_fields": lambda message: message}, True),
        ({"identity": order_number}, False),
        ({"valid_fields": lambda message: message}, False),
    ],
    ids=["ids may be shared", "the broker drops repeated ids", "the id is the identity"],
)
def test_a_session_lists_more_than_the_id_and_key_only_if_different_messages_can_share_an_id(
    inbox, options, has_traits
):
    consumer = inbox.consumer(**options)
    key = DeduplicationKey.of("add", "accounts", consumer.identity_of(delivery()))

    assert bool(traits_of(session_entry(consumer, key, delivery()))) is has_traits


async def test_a_placeholder_id_is_accepted_only_in_the_copy_of_a_message_that_an_earlier_release_processed(inbox):
    message = delivery(message_id="[object Object]")
    assert (await inbox.consumer().consume(message)).reason is Reason.NO_STABLE_KEY

    key = DeduplicationKey("add", "accounts", ("[object Object]",))
    earlier = IdentifiedMessage(
        delivery=message,
        key=key,
        fingerprint=Fingerprint.of(message.body),
        partition="1",
        marker_id=f"marker-{key.digest}",
        attempt_id="earlier",
        identity_version=LEGACY_IDENTITY,
    )
    marker = earlier.marker(None, inbox.clock.now())
    await inbox.memory.commit("1", inbox.placement.with_marker(earlier.marker_id, marker, ()))

    assert isinstance(await inbox.consumer().consume(message), Duplicate)
