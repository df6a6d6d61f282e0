"""Finds the failed messages that an earlier try of a resubmission or discard has finished."""

from collections.abc import Collection

from ..audit.earlier_try import note_on
from ..errors import Gaps
from .discard import Discard
from .model import FailedMessages, Selection
from .resubmission import Resubmission
from .results import Result
from .selection import MissingNames


async def finished_earlier(work: Resubmission | Discard, missing: Collection[str]) -> list[Result]:
    """Return a result for each of the `missing` names that was not found because an earlier try has removed it."""
    finished = await work.earlier_try.finished(list(filter(work.source.is_name, missing)))
    return [Result.finished_earlier(name, finished[name]) for name in await _gone(work.source, finished)]


async def explain_missing(work: Resubmission | Discard, selection: Selection, gaps: Gaps) -> list[Result]:
    """Account for the messages that `find_selected` has not found because an earlier try has removed them.

    A named one gets a result in place of its error in `gaps`. Those that a filter no longer selects get a note.
    """
    if work.audit and not selection.names:
        tried = await work.earlier_try.tried(work.audit.why)
        if gone := await _gone(work.source, list(filter(work.source.is_name, tried))):
            gaps.note(note_on(gone))

    missing = {name for error in gaps.errors if isinstance(error, MissingNames) for name in error.names}
    results = await finished_earlier(work, sorted(missing))
    missing -= {result.name for result in results}
    gaps.errors = [error for error in gaps.errors if not isinstance(error, MissingNames)]
    if missing:
        gaps.errors.append(MissingNames(missing))
    return results


async def _gone(source: FailedMessages, names: Collection[str]) -> list[str]:
    """A message is still listed if its removal was lost, or if it has failed again under the same name."""
    if not names:
        return []
    unreadable = Gaps()
    listed = {message.name for message in await source.find(Selection(names=frozenset(names)), unreadable)}
    return [] if unreadable.errors else [name for name in names if name not in listed]
