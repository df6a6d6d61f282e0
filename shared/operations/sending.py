"""Sends copies of one message to a queue, topic or event hub, and reports the outcome of each."""

import asyncio
from collections.abc import AsyncIterator, Mapping
from dataclasses import replace
from typing import Any
from uuid import uuid4

from ..app import Declarations, Runtime
from ..app.declarations import SOURCE_KINDS
from ..idempotency import Destination, Outgoing, TransientFailure
from ..relay.sender import Sender, SendingRefused
from ..transports.resubmission import MESSAGE_ID
from .dev_deliveries import DevDeliveries, Result
from .errors import InvalidRequest, ServiceUnavailable

_SEND_SECONDS = 30.0
_DROPPED = "Service Bus has seen this id in its duplicate detection window. --bypass-detection delivers it to the app."


async def send_copies(
    runtime: Runtime,
    entity: str,
    message: Outgoing,
    *,
    times: int,
    dev: DevDeliveries | None,
    wait: float,
    bypass_detection: bool,
) -> AsyncIterator[list[Result]]:
    """Send the message `times` times, yielding the results of each copy before sending the next.

    If the app runs locally, `dev` reports how each consumer handled the copy. If `dev` is None, the result is just
    "sent". Raises `InvalidRequest` or `ServiceUnavailable`.
    """
    try:
        destination = runtime.topology.destination(entity)
    except LookupError as error:
        topology = runtime.topology
        known = ", ".join(sorted({*topology.queues, *topology.topics, *topology.event_hubs})) or "none"
        raise InvalidRequest(f"{entity!r} is not one of the app's queues, topics or event hubs: {known}.") from error
    if destination.requires_session and not message.session_id:
        raise InvalidRequest(f"{entity} requires sessions. Pass --session ID.")
    sender = runtime.clients.brokers.sender(destination)
    try:
        for _ in range(times):
            # The correlation id distinguishes the copies in the log. The consumer ignores it, both when it detects a
            # duplicate and when it compares the duplicate's content with the original's.
            copy = replace(message, correlation_id=message.correlation_id or str(uuid4()))
            if bypass_detection:
                identity = {MESSAGE_ID: message.message_id}
                copy = replace(copy, message_id=str(uuid4()), properties={**message.properties, **identity})
            before = await dev.counters(destination) if dev else {}
            await _send(sender, copy)
            if dev is None:
                yield [Result("sent")]
                continue
            after = await dev.counters(destination)
            if after.get("dropped_as_duplicate") != before.get("dropped_as_duplicate"):
                yield [Result("dropped", detail=_DROPPED)]
            elif consumers := _receivers(runtime.declarations, destination, before, after):
                yield await dev.results(copy.correlation_id, consumers, wait)
            else:
                yield [Result("sent", detail="No consumer of this app receives it. Subscriptions may need --subject.")]
    finally:
        await sender.close()


async def _send(sender: Sender, message: Outgoing) -> None:
    try:
        await asyncio.wait_for(sender.send([message]), _SEND_SECONDS)
    except SendingRefused as error:
        raise InvalidRequest(f"The broker refused the message: {error}") from error
    except (TransientFailure, TimeoutError) as error:
        raise ServiceUnavailable(str(error) or f"The broker did not respond within {_SEND_SECONDS:.0f} s.") from error


def _receivers(
    declarations: Declarations, destination: Destination, before: Mapping[str, Any], after: Mapping[str, Any]
) -> list[str]:
    """Return the consumers that received a message, judging by the broker's counters before and after the send."""
    filtered = {
        name
        for name, counters in before.get("subscriptions", {}).items()
        if counters["sent"] == after["subscriptions"][name]["sent"]
    }
    return [
        each.name
        for each in declarations.consumers.values()
        if (SOURCE_KINDS.get(each.trigger), each.source) == (destination.kind, destination.name)
        and each.group not in filtered
    ]
