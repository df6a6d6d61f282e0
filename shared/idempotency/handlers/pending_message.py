"""What the pipeline remembers about a message from one run of its handler to the next."""

from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Any

from ..config.consumer_config import ConsumerConfig
from ..config.handler import Handler
from ..database.store import Document
from ..documents.conflicts import DocumentConflict
from ..documents.reads import ReadSet
from ..effects.claiming import Claiming
from ..markers.identified_message import IdentifiedMessage
from ..retries.delivery_state import DeliveryState


class Stage(Enum):
    """What an undecided message needs next. The table in `pipeline.py` says what sets each stage."""

    READY = auto()
    UNCHECKED = auto()
    CONFLICTED = auto()


@dataclass(slots=True, eq=False)
class PendingMessage:
    state: DeliveryState
    identified: IdentifiedMessage
    config: ConsumerConfig[Any]
    handler: Handler[Any]
    claim: Claiming[Any] | None = None
    """Set if the handler has effects, or an earlier version of the app left a claim. Such a message commits alone."""
    stage: Stage = Stage.READY
    bookmark: str | None = None
    """The session token with which reads see the write that the message's last commit conflicted with."""
    snapshot: ReadSet | None = None
    """The documents that the handler's last run read, as they were when one of those reads was found to be stale."""
    tombstones: dict[str, Document] = field(default_factory=dict)
    """The tombstones of deleted entities whose ids the next run may reuse."""
    conflicts: list[DocumentConflict] = field(default_factory=list)
    lost_fences: int = 0
    """How often this message's commit has lost the fence to another one. `FencedCommit` says what counts."""
    marker_was_absent: bool = False
    """Whether a commit has conflicted on the message's marker, although no document with that id exists."""
    has_lost_thread: bool = False
    """Whether a thread that timed out has taken over the message's claim. The next try starts like a new delivery."""
    ticket: int | None = None
    """The message's place in the queue for a turn. The place is kept if another message causes a rerun."""
