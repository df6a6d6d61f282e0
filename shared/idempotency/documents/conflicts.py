"""The two kinds of conflict that make a handler run again, and the limit on such reruns."""

from collections.abc import Sequence

from ..errors import AlreadyExists, CommitConflict, Conflict, Unresolved
from .fence import FenceConflict
from .reads import ReadSet

_QUICK_RERUNS = 5
"""How often a handler runs again at once. Further conflicts count as a transient failure of the message."""
_FIRST_PAUSE = 0.02
"""The longest pause before the first rerun, in seconds. Each conflict doubles it. A commit takes about 10 ms."""
_LATER_PAUSES = (0.1, 0.4, 1.6, 5.0)
"""The pauses after the quick reruns, in seconds. Jitter can double a pause.

The pauses grow fast, because a handler that conflicts with itself never succeeds. The last pause repeats, so that a
message does not wait long after the contention has ended.
"""


class MarkerConflict(Exception):
    """The stored marker is not what this run assumed. The marker must be read before the handler runs again."""

    def __init__(self, bookmark: str | None) -> None:
        super().__init__(bookmark)
        self.bookmark = bookmark


class DocumentConflict(Exception):
    """A business document changed after the handler read it, or a document that the handler creates already exists."""

    def __init__(self, conflict: CommitConflict, document: str, snapshot: ReadSet | None = None) -> None:
        super().__init__(str(conflict))
        self.__cause__ = conflict
        self.document = document
        self.already_exists = isinstance(conflict, Conflict)
        self.bookmark = conflict.bookmark
        self.snapshot = snapshot


def pause_after(conflicts: Sequence[DocumentConflict], consumer: str, jitter: float) -> float:
    """Return the seconds to wait before the handler runs again. `jitter` is uniform in [0, 1).

    When the quick reruns are used up, this raises `AlreadyExists` if the handler created the same document every time,
    and otherwise `Unresolved`.
    """
    count = len(conflicts)
    last = conflicts[-1]
    if count <= _QUICK_RERUNS:
        return _FIRST_PAUSE * 2.0 ** (count - 1) * jitter

    description = f"The commit conflicted {count} times, last on document {last.document}."
    if isinstance(last.__cause__, FenceConflict):
        description = f"The commit conflicted {count} times. {last}"
    elif all(conflict.document == last.document for conflict in conflicts):
        if all(conflict.already_exists for conflict in conflicts):
            raise already_exists(last.document) from last
        description += (
            f" Either other workers keep changing it, or the handler of {consumer} conflicts with itself, because it"
            " also writes that document with its own client. In that case, report progress in another document."
        )

    shortest = _LATER_PAUSES[min(count - _QUICK_RERUNS, len(_LATER_PAUSES)) - 1]
    raise Unresolved(description, retry_after=shortest * (1 + jitter)) from last.__cause__


def already_exists(document: str) -> AlreadyExists:
    return AlreadyExists(
        f"Document {document} already exists, or it violates a unique key of the container. "
        "Another message created a document with the same id or the same unique value."
    )
