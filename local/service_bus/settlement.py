"""What a receiver decides about a message, in the words of AMQP.

Source: Microsoft, "AMQP 1.0 in Azure Service Bus and Event Hubs protocol guide".
"""

import uuid
from collections.abc import Mapping
from typing import Any

from ..amqp import Accepted, Modified, Outcome, Rejected, Released
from .queue import Queue
from .reasons import DESCRIPTION_PROPERTY, REASON_PROPERTY, Reason


def settle(queue: Queue, token: uuid.UUID, outcome: Outcome) -> Outcome:
    """Do what a receiver decided, and return the outcome to answer with; raises LockLost and other AmqpErrors."""
    match outcome:
        case Accepted():
            queue.complete(token)
        case Released():
            queue.release(token)
        case Modified(undeliverable_here=True, message_annotations=changes):
            queue.defer(token, _property_changes(changes))
        case Modified(message_annotations=changes):
            # Whether the client says that the delivery failed or not: clients for .NET and JavaScript do not say so.
            queue.abandon(token, _property_changes(changes))
        case Rejected(error):
            info = {} if error is None else _property_changes(error.info)
            name = info.pop(REASON_PROPERTY, None)
            description = info.pop(DESCRIPTION_PROPERTY, None) or (error.description if error is not None else None)
            queue.dead_letter(token, Reason(name, description), info)
            return Rejected()
    return outcome


def _property_changes(changes: Mapping[Any, Any]) -> dict[str, Any]:
    """Application properties that a settlement sets. Names are plain strings there, symbols in a settlement."""
    return {str(name): value for name, value in changes.items()}
