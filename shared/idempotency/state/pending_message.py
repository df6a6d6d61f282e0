"""What the pipeline remembers about a message from one run of its handler to the next."""

from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Any

from ..config import ConsumerConfig
from ..documents.reads import ReadSet
from ..effects.claiming import Claiming
from ..identity.identified_message import IdentifiedMessage
from ..storage.store import Document
from .conflicts import DocumentConflict
from .delivery_state import DeliveryState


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
    """The consumer, with the functions and options of this message's handler."""
    claim: Claiming[Any] | None = None
    """Set if the consumer has effects, or if an earlier version of the app left a claim. Then it commits alone."""
    stage: Stage = Stage.READY
    bookmark: str | None = None
    """Makes its reads see the write that its last commit conflicted with."""
    snapshot: ReadSet | None = None
    """What its last run had read, as the documents were when that run turned out to be outdated."""
    tombstones: dict[str, Document] = field(default_factory=dict)
    """The tombstones of deleted entities whose ids the next run may reuse."""
    conflicts: list[DocumentConflict] = field(default_factory=list)
    marker_was_absent: bool = False
    """Whether its marker has caused a conflict although no such document exists."""
    has_lost_thread: bool = False
    """Whether a thread that timed out has taken over its claim. The next try then starts like a new delivery."""
    ticket: int | None = None
    """Its place in the queue for a turn. It keeps that place if it must run again because of another message."""
