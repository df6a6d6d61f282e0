"""Items in the database that need an operator's attention, and the next step for each."""

from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from ..app import Service
from ..idempotency import CommitConflict, Store
from .audit import Audit, Subject
from .cosmos_queries import Stored
from .errors import InvalidRequest, first_line
from .services import Services

WHY = ("--why", "REASON")


@dataclass(frozen=True, slots=True)
class Step:
    """What an operator does next."""

    advice: str
    """What to do or check before running the command."""
    arguments: tuple[str, ...]
    """The command, unquoted. FILE, ID, KEY, VALUE, RESULT and REASON are placeholders."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Pending:
    """An external call, an outbox message or a blocked session."""

    name: str
    """Its name in commands."""
    owner: str
    """The consumer, or the destination of an outbox message."""
    message_id: str
    partition: str
    since: datetime
    state: str
    """A short label, such as `blocked session`."""
    description: str
    next_step: Step
    stored: Stored = field(repr=False)
    calls: Sequence[Mapping[str, Any]] = ()
    """For effects: each call's effect, state, idempotency_key, result and expected_result."""


type Change = Callable[[Services, str, Audit | None], Awaitable[Pending]]
"""Changes the item with the given name, and returns its previous state. Without an audit, it only validates."""


def named(items: Sequence[Pending], name: str, command: str) -> Pending:
    """Raises `InvalidRequest` unless an item has this name."""
    for item in items:
        if item.name == name:
            return item
    raise InvalidRequest(f"{name} was not found, or no longer needs attention. `{command} list` shows the names.")


@asynccontextmanager
async def changing(
    services: Services,
    audit: Audit,
    action: str,
    item: Pending,
    parameters: Mapping[str, Any] | None = None,
    original: Mapping[str, Any] | None = None,
) -> AsyncIterator[Store]:
    """Audit the change that the block makes to an item's document. Raises `InvalidRequest` on a concurrent update."""
    subject = Subject(item.name, item.message_id, {item.partition}, original or {"document": item.stored.body})
    async with audit.recording(action, [subject], parameters), services.calling(Service.COSMOS):
        try:
            yield services.runtime.stores[item.stored.container]
        except (LookupError, CommitConflict) as conflict:
            raise InvalidRequest(
                f"Nothing was changed, because of a concurrent update: {first_line(conflict)}."
            ) from conflict
