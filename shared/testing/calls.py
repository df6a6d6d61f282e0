"""Records function invocations and their outgoing calls, such as database requests.

The `verify` test helper can pause an invocation or inject a fault at each of these calls.
"""

from collections.abc import Awaitable, Callable, Mapping
from contextvars import ContextVar
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from enum import Enum, auto
from functools import cache
from pathlib import Path
from typing import Any

from ..idempotency import Outcome
from ..idempotency.outbox.origin import Origin
from .messages import Response

_PACKAGE = Path(__file__).parents[1]
_LIBRARY = [_PACKAGE / name for name in ("app", "idempotency", "stores", "testing", "timers", "transports")]

type Partition = tuple[str, str | None]
"""A container and a partition key value; None stands for a query across all partitions."""
type RunTimes = Mapping[tuple[str, str], datetime]
"""Values of `work.origin.at`, by partition and key digest. A timer's invocation can have several."""


class CallKind(Enum):
    READ = auto()
    READ_MARKER = auto()
    COMMIT = auto()
    EFFECT = auto()
    LOOK_UP = auto()
    ACKNOWLEDGE = auto()


@dataclass(frozen=True, slots=True)
class Call:
    """A request to the store, an external service or the broker."""

    kind: CallKind
    execute: Callable[[], Awaitable[Any]]
    describe: Callable[[], str]
    """Returns a phrase for the failure report, such as "reads 'balance'"."""


type Gate = Callable[[Call], Awaitable[Any]]
"""A function that intercepts each outgoing call. It can delay the call, fail it, or drop its response."""


@dataclass(slots=True, eq=False)
class Invocation:
    """What happened during one invocation of a function."""

    outcomes: list[Outcome] = field(default_factory=list)
    response: Response | None = None
    error: Exception | None = None
    """The exception that ended the invocation, including one that an HTTP route turned into a 5xx response."""
    reached_handler: bool = False
    retrying: bool = False
    """Whether the invocation has waited to retry after a transient failure."""
    skipped_steps: set[str] = field(default_factory=set)
    """The names of the external calls that the handler found, with `work.completed_effect`, to be already made."""
    compensating_steps: set[str] = field(default_factory=set)
    """The external calls that are assumed to undo an earlier call, such as a refund for a charge.

    A call is counted if the handler makes it after `work.completed_effect` has found a call from an earlier attempt.
    """
    partitions: set[Partition] = field(default_factory=set)
    plain_name: str | None = None
    """The name of the invoked function, if it has one of the SDK's own triggers."""
    ahead: timedelta = timedelta()
    """How far the handler's clock is ahead of the sandbox's, because `verify` does not wait for a delayed message."""
    times: dict[tuple[str, str], datetime] = field(default_factory=dict)
    """The times of the handler's latest runs, as in `RunTimes`."""
    committed_times: dict[tuple[str, str], datetime] = field(default_factory=dict)
    """Those of `times` whose run has committed."""
    replayed_times: RunTimes = field(default_factory=dict)
    """The times that the handler gets instead of the clock's, when `verify` replays a message."""

    def start_run(self, origin: Origin, now: datetime) -> datetime:
        """Return the `work.origin.at` for a run of the handler, and record it."""
        message = origin.partition, origin.key.digest
        at = now + self.ahead if self.ahead else origin.at
        if self.replayed_times:
            # A published message has another key in a replay if that rests on a generated id.
            at = self.replayed_times.get(message) or max(self.replayed_times.values())

        self.times[message] = at
        return at

    def note_commit(self, partition: str, digest: str) -> None:
        """Record that this invocation has stored a completed marker."""
        if at := self.times.get((partition, digest)):
            self.committed_times[partition, digest] = at


INVOCATION: ContextVar[Invocation] = ContextVar("invocation")


@cache
def is_library_code(file: str) -> bool:
    return any(map(Path(file).is_relative_to, _LIBRARY))


def from_user_code(error: Exception) -> Exception:
    """Return the exception with the library's leading frames removed, so its traceback starts in the user's code."""
    traceback = error.__traceback__
    while traceback and is_library_code(traceback.tb_frame.f_code.co_filename):
        traceback = traceback.tb_next
    return error.with_traceback(traceback or error.__traceback__)
