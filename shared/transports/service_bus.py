"""Service Bus on both ends of the flow: a message becomes deliveries, their outcomes become one settlement."""

from collections.abc import Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from dataclasses import dataclass
from datetime import UTC, timedelta
from types import MappingProxyType
from typing import assert_never

import azure.functions as func

from ..idempotency import (
    Busy,
    Delivery,
    Duplicate,
    Outcome,
    Processed,
    Rejected,
    SettlementFailed,
    Stale,
    TransientFailure,
)
from .auto_complete import expect_completion
from .cloud_events import deliveries_in
from .consuming import Consumes
from .observation import Observe, unobserved
from .resubmission import is_for
from .sessions import kept_locked
from .settling import SettlementError, Settles

LOCK_RENEWAL = 300.0
"""Seconds for which the host keeps a message locked: `maxAutoLockRenewalDuration` in host.json, and its default."""
_MARGIN = 90.0
"""Seconds of those kept back for a last try that began just in time: opening the store takes at most 45, a commit 10,
the settlement 10."""
PATIENCE = LOCK_RENEWAL - _MARGIN
"""Seconds for which a message may be held while something transient passes, or while code that fails is tried again."""
_SYSTEM_PROPERTIES = {
    "to": "to",
    "reply-to": "reply_to",
    "reply-to-group-id": "reply_to_session_id",
    "x-opt-sequence-number": "sequence_number",
}
"""AMQP names of the message's attributes that have no field of their own in a `Delivery`."""
_LONGEST_TEXT = 4096
"""What Service Bus takes as dead-letter description, in UTF-16 units (.NET SDK, `MaxDeadLetterReasonLength`). Applied
to UTF-8 bytes, of which there are never fewer."""


@dataclass(frozen=True, slots=True)
class QueueConsumer[C: Consumes]:
    """A consumer and the queue it reads."""

    queue: str
    """The queue's name as the trigger declares it. Ids are unique within the queue, so it is part of every key."""
    consumer: C
    """What happens to the messages."""
    observe: Observe = unobserved
    """Sees every invocation."""
    session_lock: timedelta | None = None
    """For how long a session is locked; None where the messages have none."""

    @property
    def source(self) -> str:
        """Where ids are unique."""
        return self.queue


@dataclass(frozen=True, slots=True)
class SubscriptionConsumer[C: Consumes]:
    """A consumer and the subscription of a topic that it reads."""

    topic: str
    """The topic's name as the trigger declares it. Ids are unique within the topic, so it is part of every key; what
    tells two consumers of one topic apart is their names."""
    subscription: str
    """The subscription's name as the trigger declares it."""
    consumer: C
    """What happens to the messages."""
    observe: Observe = unobserved
    """Sees every invocation."""
    session_lock: timedelta | None = None
    """For how long a session is locked; None where the messages have none."""

    @property
    def source(self) -> str:
        """Where ids are unique."""
        return self.topic


type Subscribed[C: Consumes] = QueueConsumer[C] | SubscriptionConsumer[C]


@dataclass(frozen=True, slots=True)
class DeadLetter:
    """The settlement of a message that can never succeed."""

    reason: str
    """From the library's closed list."""
    description: str
    """What a person needs to act; within the length that Service Bus takes."""


@dataclass(frozen=True, slots=True)
class GiveBack:
    """The settlement of a message that another worker is at: it comes again."""

    description: str
    """Who waits for what."""


type Settled = DeadLetter | GiveBack | None
"""None: complete."""


class MessageRejected(Exception):
    """The message can never succeed, and nobody was there to dead-letter it at once.

    The host gives it back, and it is rejected again at each delivery, until the broker dead-letters it for their number
    (`MaxDeliveryCountExceeded`). Reason and description stand in the log only.
    """


async def consume[C: Consumes](
    subscribed: Subscribed[C], message: func.ServiceBusMessage, settlement: Settles | None = None
) -> None:
    """Process a message. Return means that nothing of it is needed any more; what a host that completes then needs.

    With a settlement the message is completed, dead-lettered with its reason, or given back while another worker is at
    it; the host may complete what returns (`auto_complete_messages`) or not. Without one, which takes a host that does,
    completing is left to the host, and the others are raised: a rejection as `MessageRejected`, never acknowledged.

    Raises what `IdempotentConsumer.consume_all` raises: the host then gives the message back. A completion
    that fails is told to the consumer's hook and not raised: the outcome stands, the message comes again when its lock
    has expired, and the marker answers it. Dead-lettering that fails is told and raised, as `SettlementError`.
    """
    brought = deliveries(message, subscribed.source, subscribed.consumer.max_body_bytes)
    came = [delivery for delivery in brought if is_for(subscribed.consumer.name, delivery)]
    held: AbstractAsyncContextManager[None] = nullcontext()
    if settlement and subscribed.session_lock and message.session_id:
        held = kept_locked(settlement, message.session_id, subscribed.session_lock)
    with subscribed.observe(subscribed.consumer.name, subscribed.source, came):
        async with held:
            # What one event of a message lacks stops none of its neighbours; they share the lock's time.
            outcomes = await subscribed.consumer.consume_all(came, patience=PATIENCE)
            settled = settlement_of(outcomes)
            if settlement:
                await _settle(subscribed, message, settlement, settled)
                return
            match settled:
                case DeadLetter(reason=reason, description=description):
                    raise MessageRejected(f"{reason}: {description}")
                case GiveBack(description=description):
                    raise TransientFailure(description)
            expect_completion(subscribed.consumer.name, subscribed.source, message)


async def _settle[C: Consumes](
    subscribed: Subscribed[C],
    message: func.ServiceBusMessage,
    settlement: Settles,
    settled: Settled,
) -> None:
    lock_token = message.lock_token or ""  # the host refuses a token that it does not know, and this one too
    told = "complete"
    try:
        match settled:
            case None:
                await settlement.complete(lock_token)
            case GiveBack():
                told = "abandon"
                await settlement.abandon(lock_token)
            case DeadLetter(reason=reason, description=description):
                told = "dead_letter"
                await settlement.dead_letter(lock_token, reason, description)
    except SettlementError as error:
        subscribed.consumer.hook(
            SettlementFailed(
                consumer=subscribed.consumer.name,
                source=subscribed.source,
                message_id=message.message_id,
                settlement=told,
                error=error,
            )
        )
        if settled:  # a host that completes what returns would remove it
            raise


def settlement_of(outcomes: Sequence[Outcome]) -> Settled:
    """What the broker is told of a message whose deliveries ended so.

    A batch of which another worker is at one event comes again, whatever became of the others. One with a rejected
    event is dead-lettered whole: nothing is lost, and on resubmission the events that are done are duplicates.
    """
    rejections: list[tuple[int, Rejected]] = []
    for position, outcome in enumerate(outcomes, 1):
        match outcome:
            case Processed() | Duplicate() | Stale():
                pass
            case Busy(description=description):
                return GiveBack(description)
            case Rejected():
                rejections.append((position, outcome))
            case _:
                assert_never(outcome)
    if not rejections:
        return None
    lines = [
        rejected.description if len(outcomes) == 1 else f"Event {position} of {len(outcomes)}: {rejected.description}"
        for position, rejected in rejections
    ]
    return DeadLetter(rejections[0][1].reason, _bounded("\n".join(lines)))


def deliveries(
    message: func.ServiceBusMessage, source: str = "", max_body_bytes: int | None = None, *, queue: str = ""
) -> tuple[Delivery, ...]:
    """What a message brings: itself, or the CloudEvents in it, one delivery each; nothing where it is an empty batch.

    A plain message is identified by the queue or topic and the message id, an event by its source and id. One larger
    than `max_body_bytes` is not looked into. `queue` is the former name of `source`.
    """
    enqueued_at = message.enqueued_time_utc
    plain = Delivery(
        source=source or queue,
        message_id=message.message_id,
        body=message.get_body(),
        # Counted from 1 (.NET SDK, `ServiceBusReceivedMessage.DeliveryCount`): the first delivery has 1.
        attempt=message.delivery_count or 1,
        properties=MappingProxyType(message.application_properties or {}),
        system_properties={
            name: value
            for name, held in _SYSTEM_PROPERTIES.items()
            if (value := getattr(message, held, None)) is not None
        },
        content_type=message.content_type,
        subject=message.subject,
        partition_key=message.partition_key,
        session_id=message.session_id,
        correlation_id=message.correlation_id,
        # The host's *Utc values carry no zone.
        enqueued_at=enqueued_at.replace(tzinfo=UTC) if enqueued_at and not enqueued_at.tzinfo else enqueued_at,
    )
    return deliveries_in(plain, max_body_bytes)


def _bounded(text: str) -> str:
    """Text that fits and that can be sent: what a producer wrote may hold half a surrogate pair."""
    return text.encode(errors="backslashreplace")[:_LONGEST_TEXT].decode(errors="ignore")
