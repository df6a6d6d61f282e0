"""Event Hubs on both ends of the flow: a batch becomes deliveries, and what can never succeed is parked.

Event Hubs settles nothing event by event: the trigger moves its checkpoint past the whole batch, even when the function
raised and its retries are used up. So the function returns only when every event is done or durably parked. Otherwise
it raises, and the trigger's retry policy, which never gives up, runs the same batch again while the partition waits.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import assert_never

import azure.functions as func

from ..idempotency import (
    Busy,
    Duplicate,
    Outcome,
    Parked,
    Processed,
    Rejected,
    Stale,
    TransientFailure,
)
from .consuming import Consumes
from .event_batch import Arrival, arrivals_in
from .observation import Observe, unobserved
from .parking import ParkedEvent, ParkingLot
from .resubmission import is_for

PATIENCE = 30.0
"""Seconds for which something transient is waited out inside an invocation: throttling passes by then. An outage is
left to the retry policy, which waits between invocations, where no function time-out (5 minutes by default on a
Consumption plan) ends the wait."""
_WITHOUT_END = -1
"""`max_retry_count` of a policy that never gives up. A trigger without a policy is told 0, one with a policy its own
number from the first run on (WebJobs SDK, `FunctionExecutorExtensions`; Functions host, `SetRetryContext`)."""


class EventsAreLost(Exception):
    """The trigger gives up on batches: whatever fails, in an outage or for a bug, is passed by the checkpoint."""


@dataclass(frozen=True, slots=True)
class StreamConsumer[C: Consumes]:
    """A consumer and the event hub it reads."""

    hub: str
    """The hub's name as the trigger declares it. Ids are unique within the hub, so it is part of every key."""
    consumer: C
    """What happens to the events."""
    parking: ParkingLot
    """Where those go that can never succeed."""
    keyless: bool = False
    """Whether events without a producer's id are processed, each by its position, so that only re-reading is found out
    and not sending twice. Otherwise they are parked."""
    observe: Observe = unobserved
    """Sees every invocation."""


async def consume[C: Consumes](
    subscribed: StreamConsumer[C], events: Sequence[func.EventHubEvent], context: func.Context
) -> None:
    """Process a batch; on return nothing of it is needed any more.

    Raises what `IdempotentConsumer.consume_all` and `ParkingLot.park` raise, and `MetadataMismatch`: then the batch
    must come again, and what is done by then is a duplicate. Nothing is parked before every outcome is known.

    Raises `EventsAreLost` for every batch of a trigger that gives up, once the batch is done: refused undone, it would
    be lost.
    """
    await _consume(subscribed, events, context)
    if context.retry_context.max_retry_count != _WITHOUT_END:
        raise EventsAreLost(
            f"The trigger of {subscribed.consumer.name} has no unlimited retry policy, so a failed batch would be "
            'lost. This batch was processed. Put @app.retry(strategy="exponential_backoff", max_retry_count="-1",'
            ' minimum_interval="00:00:01", maximum_interval="00:01:00") between the trigger and the function.'
        )


async def _consume[C: Consumes](
    subscribed: StreamConsumer[C], events: Sequence[func.EventHubEvent], context: func.Context
) -> None:
    # A batch that runs again finds markers of its first run, so they are read before anything is tried.
    attempt = context.retry_context.retry_count + 1
    consumer = subscribed.consumer
    brought = arrivals_in(
        events,
        hub=subscribed.hub,
        attempt=attempt,
        keyless=subscribed.keyless,
        max_body_bytes=consumer.max_body_bytes,
    )
    arrivals = [arrival for arrival in brought if is_for(consumer.name, arrival.delivery)]
    deliveries = [arrival.delivery for arrival in arrivals]
    with subscribed.observe(consumer.name, subscribed.hub, deliveries):
        outcomes = await consumer.consume_all(deliveries, patience=PATIENCE)
        for arrival, outcome in zip(arrivals, outcomes, strict=True):
            parked = parked_event(consumer.name, arrival, outcome)
            # What is read again is not told again: a replay of a stream would wake people for what they know.
            if parked and await subscribed.parking.park(parked):
                consumer.hook(Parked(consumer=consumer.name, delivery=parked.delivery, reason=parked.reason))


def parked_event(consumer: str, arrival: Arrival, outcome: Outcome) -> ParkedEvent | None:
    """What is parked of a delivery that ended so; None when it is done.

    Raises `TransientFailure` for one that another worker is at: its batch has to come again.
    """
    match outcome:
        case Processed() | Duplicate() | Stale():
            return None
        case Busy(description=description):
            raise TransientFailure(description)
        case Rejected():
            return ParkedEvent(
                consumer=consumer,
                position=arrival.position,
                delivery=arrival.delivery,
                reason=outcome.reason,
                description=outcome.description,
            )
        case _:
            assert_never(outcome)
