"""How a delivery ended. A closed set: transports map it to a settlement in exactly one place.

Failures that should be retried are not outcomes; they are raised (`TransientFailure`, programming errors).
"""

from dataclasses import dataclass
from datetime import datetime

from .errors import Reason

type Json = str | int | float | bool | list[Json] | dict[str, Json] | None
"""A value that JSON can carry."""


@dataclass(frozen=True, slots=True)
class Processed:
    """This delivery did the work: its writes and its marker are committed."""

    result: Json
    """What the handler returned; every duplicate gets the same."""


@dataclass(frozen=True, slots=True)
class Duplicate:
    """The work was done before, with the same content. Nothing was written."""

    result: Json
    """What the handler returned the first time."""
    processed_at: datetime
    """When the original was committed."""


@dataclass(frozen=True, slots=True)
class Stale:
    """A newer message superseded this one. Nothing was written."""

    description: str
    """Why the message is stale."""


@dataclass(frozen=True, slots=True)
class Busy:
    """Another worker held the claim for the whole retry budget. The message must be redelivered."""

    description: str
    """Names the claimed message."""


@dataclass(frozen=True, slots=True)
class Rejected:
    """The message failed permanently and its writes were discarded. Dead-letter or park it."""

    reason: Reason
    """The stable reason code."""
    description: str
    """The cause, for an operator. Never contains the body."""


type Outcome = Processed | Duplicate | Stale | Busy | Rejected
