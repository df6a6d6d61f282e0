"""What one handler of a consumer declares. The record of the chosen handler travels with each message."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

from ..delivery import Delivery, Property
from ..markers.placement import InboxMarker, Placement
from ..outbox.messages import Destination
from ..retries.classification import ExceptionTypes, check_transient
from .effects import Effect
from .versions import Versions


def message_id(delivery: Delivery) -> object:
    """The default identity: the producer's message id."""
    return delivery.message_id


def nothing_else(delivery: Delivery) -> Sequence[Property]:  # noqa: ARG001 - the signature of a declaration
    """The default of what is meant beside the body: nothing that the transport does not tell."""
    return ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Handler[M]:
    """A handler's function, with the options that apply only to its messages."""

    function: Callable[..., Any]
    """The business logic, which may run several times for one message.

    It is awaited with the message and a `UnitOfWork`, and its JSON result is stored and returned for each duplicate.
    If the consumer has `latest_state`, it is called with only the message, and returns a `State`.
    """
    parse: Callable[[Delivery], M]
    """Converts a delivery to the handler's message. Raises a `Rejection` if it is invalid."""
    partition: Callable[[Delivery], object]
    """Returns the partition key value, which must be non-empty and the same for every copy."""
    placement: Placement
    """Where the marker lives: `InboxMarker`, `EntityAsMarker`, or `NoMarker` for a latest state."""
    identity: Callable[[Delivery], object] = message_id
    """Returns the id that the producer repeats on every copy, or a tuple of parts. All parts are required."""
    meaning: Callable[[Delivery], Sequence[Property]] = nothing_else
    """Returns the properties that a copy must repeat, in addition to the body. By default the subject is compared, if
    both messages have one."""
    fingerprint: Callable[[Delivery], bytes] | None = None
    """Chooses the part of the body that a copy must repeat: `Ignore(...)`, `Include(...)` or a function. None means the
    whole body."""
    salvage: Callable[[Delivery], Delivery] | None = None
    """If `identity` or `partition` raises `Malformed`, returns a copy of the delivery for which they work. It is only
    used to find the message's session and strict version, and the marker of a copy that was committed while the body
    was still valid. It may raise."""
    valid_fields: Callable[[Delivery], Delivery] | None = None
    """Like `salvage`, but an invalid field reads as missing. Set it only if a session's messages may share an id. They
    are then told apart by `identity`, even if they are rejected before they have a key."""
    legacy_fields: Callable[[Delivery], Delivery | None] | None = None
    """Returns a copy of a delivery from which `identity` and `partition` read what version 0.2.0 read, or None if that
    is the same. It is only used to find the marker that this version wrote."""
    legacy_markers: bool = True
    """Whether to also look for a marker under the key that an earlier release gave the message. This costs a read."""
    publishes: Sequence[Destination] = ()
    """The destinations that the handler may publish to."""
    effects: Sequence[Effect] = ()
    """The handler's external calls. They need an `InboxMarker`, and each delivery commits separately."""
    versions: Versions | None = None
    """If set, a message older than the last applied version is `Stale`."""
    transient: ExceptionTypes = ()
    """Exception types of the handler that mean "retry later", like `TransientFailure`."""
    check_first: bool = False
    """Whether to read the marker before every handler run, at the cost of one more round trip for a new message."""
    runs_in_thread: bool = False
    """Whether `function` calls a `def` function, and so needs one of the consumer's threads."""

    @property
    def compares_subjects(self) -> bool:
        return self.meaning is nothing_else

    def check(self, consumer: str) -> None:
        """Raise `ValueError` for options that cannot be combined."""
        if self.effects and not isinstance(self.placement, InboxMarker):
            raise ValueError(f"{consumer} has effects, which need a marker of their own. Remove entity_id=.")
        if len({effect.name for effect in self.effects}) < len(self.effects):
            raise ValueError(f"{consumer} declares two effects with the same name. Rename one.")
        check_transient(self.transient)
