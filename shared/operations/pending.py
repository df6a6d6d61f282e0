"""Defines common code for listing and resolving stuck work, such as unsent messages or unfinished external calls."""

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
    """A suggested next step for an operator: some advice and a command to run."""

    advice: str
    """What to do or check before running the command."""
    arguments: tuple[str, ...]
    """The command's arguments, without shell quoting. Words such as FILE, ID and REASON are placeholders."""
    otherwise: "Step | None" = None
    """The step to take instead, if only the operator can tell which of the two applies."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Pending:
    """An item of stuck work that needs an operator.

    It is an unfinished external call, an unsent outbox message, or a Service Bus session whose later messages are
    rejected because an earlier one was.
    """

    name: str
    """The name that operators pass to commands to select this item."""
    owner: str
    """The name of the consumer that the item belongs to or, for an outbox message, the name of its destination."""
    message_id: str
    partition: str
    since: datetime
    state: str
    """A short label, such as `blocked session`."""
    description: str
    next_step: Step
    stored: Stored = field(repr=False)
    calls: Sequence[Mapping[str, Any]] = ()
    """The external calls, such as payments, that the handler started for this message.

    Each mapping has the keys `effect`, `state`, `idempotency_key`, `result` and `expected_result`.
    """


type Change = Callable[[Services, str, Audit | None], Awaitable[Pending]]
"""An operator action, such as unblocking a session. It takes the name of a `Pending` and returns its previous state.

If the `Audit` argument is None, the call is a dry run: it checks the request and changes nothing.
"""


def named(items: Sequence[Pending], name: str, command: str) -> Pending:
    """Return the item with this name. Raises `InvalidRequest` if there is none."""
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
    """Yield the store that holds `item` so that the caller can change it, and record that change in the audit trail.

    Raises `InvalidRequest` if the item's document was updated concurrently.
    """
    subject = Subject(item.name, item.message_id, {item.partition}, original or {"document": item.stored.body})
    async with audit.recording(action, [subject], parameters), services.calling(Service.COSMOS):
        try:
            yield services.runtime.stores[item.stored.container]
        except (LookupError, CommitConflict) as conflict:
            raise InvalidRequest(
                f"Nothing was changed, because of a concurrent update: {first_line(conflict)}."
            ) from conflict
