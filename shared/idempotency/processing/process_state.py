"""What one consumer keeps in memory from one invocation to the next."""

from dataclasses import dataclass, field

from ..handlers.crashes import Crashes
from ..handlers.thread_pool import HandlerThreads
from ..markers.cache import CompletedMarkers
from ..markers.duplicate_rate import DuplicateRate
from .group_sizes import GroupSizes
from .removals import Removals
from .turns import Turns


@dataclass(frozen=True, slots=True)
class ProcessState:
    """The pipeline passes each of these fields to the step that needs it."""

    cache: CompletedMarkers | None
    duplicate_rate: DuplicateRate
    crashes: Crashes | None
    threads: HandlerThreads | None
    turns: Turns = field(default_factory=Turns)
    group_sizes: GroupSizes = field(default_factory=GroupSizes)
    removals: Removals = field(default_factory=Removals)
