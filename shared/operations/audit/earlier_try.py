"""Tells a repeated command which items an earlier try has finished.

A finished item is no longer listed, so only the audit trail can tell it from one that never existed. The trail is read
only to explain. It never keeps a command from changing an item that still needs the change.
"""

import json
from collections.abc import Collection, Container, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from itertools import chain
from typing import Any

from ..environment.services import Services
from ..errors import Gaps, gather
from ..text import first_names
from .trail import DISCARDED, FAILED, FOUND_DONE, RESUBMITTED, SUCCEEDED, Action, actions_since

FINISHED_EARLIER = "finished earlier"
_PERIOD = timedelta(days=1)
_NAMES_SHOWN = 10
_ACTIONS = {"resubmit": (RESUBMITTED, FOUND_DONE), "discard": (DISCARDED,), "resolve": ("resolve", "correct")}
"""The actions that a subcommand records, unless that is only its own name."""


@dataclass(frozen=True, slots=True)
class EarlierTry:
    services: Services
    subcommand: str
    parameters: Mapping[str, Any] = field(default_factory=dict)
    """What an audit entry must have recorded, to count as the same change."""

    async def finished(self, names: Collection[str], *, are_gone: bool = True) -> dict[str, str]:
        """Return a sentence for each of these items whose latest audit entry is this change.

        An entry with an unknown outcome counts only if the items `are_gone`, so that they no longer need the change.
        """
        if not names:
            return {}

        latest: dict[str, Action] = {}
        for entry in await self._read([""]):
            latest |= dict.fromkeys((entry.subject, entry.full_name, entry.message_id), entry)

        same = {name: latest[name] for name in names if name in latest and self._is_same(latest[name])}
        return {name: _described(entry) for name, entry in same.items() if are_gone or entry.outcome == SUCCEEDED}

    async def note(self, why: str | None, gaps: Gaps, *, left: Container[str] = ()) -> None:
        """Name what was finished for this reason. `left` has the names of all items that still need the change."""
        finished = [name for name in await self.tried(why) if name not in left] if why else []
        if finished:
            gaps.note(note_on(finished))

    async def tried(self, why: str | None = None) -> list[str]:
        """Name the items on which this change was tried, for this reason or any.

        This is for a command that selects whatever is left. The items that it no longer finds are finished.
        """
        entries = [entry for entry in await self._read(self._actions) if why in (None, entry.why)]
        return list(dict.fromkeys(entry.subject for entry in entries if self._is_same(entry)))

    @property
    def _actions(self) -> Sequence[str]:
        return _ACTIONS.get(self.subcommand, (self.subcommand,))

    def _is_same(self, entry: Action) -> bool:
        as_recorded = json.loads(json.dumps(self.parameters))
        return entry.action in self._actions and as_recorded.items() <= entry.parameters.items()

    async def _read(self, actions: Sequence[str]) -> list[Action]:
        """Return the recent entries that may have changed something, oldest first, or none if they cannot be read."""
        if not self.services.has_storage:
            return []
        since = datetime.now(UTC) - _PERIOD
        found = await Gaps().collect(gather(actions_since(self.services, action, since) for action in actions))
        return sorted((entry for entry in chain(*found) if entry.outcome != FAILED), key=lambda entry: entry.at)


def note_on(finished: Collection[str]) -> str:
    return f"An earlier try with the same reason has finished {len(finished):,}: {first_names(finished, _NAMES_SHOWN)}."


def _described(entry: Action) -> str:
    if entry.outcome == SUCCEEDED:
        return f"An earlier try by {entry.who} has finished it."
    return f"An earlier try by {entry.who} was interrupted while changing it, and it no longer needs this change."
