"""Keeps the previewed changes that await the operator's confirmation. Each can be confirmed once."""

import asyncio
import json
import re
import secrets
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path

from ..operations.changes.driver import Preview
from ..operations.risks import RiskKind

_MAX_PREVIEWS = 200
"""The oldest is dropped first. A form and each preview of it count as one each."""


@dataclass(frozen=True, slots=True)
class Plan:
    """The form of an action, and what its preview has shown."""

    section: str
    verb: str
    form: Mapping[str, str]
    names: Sequence[str]
    """All values of the form's field `name`."""
    accepted: Sequence[str]
    """The kinds of risk whose checkboxes the operator has ticked."""
    why: str
    notice: str = ""
    """Why this preview replaces one that was confirmed."""
    shown: Preview = field(default_factory=Preview)
    risks: Mapping[str, str] = field(default_factory=dict)
    """The explanation beside each checkbox, by its kind of risk."""

    @property
    def accepted_kinds(self) -> frozenset[RiskKind]:
        return frozenset(map(RiskKind, self.accepted))


class Previews:
    """Keeps them in memory."""

    def __init__(self) -> None:
        self._kept: dict[str, Plan] = {}

    async def add(self, plan: Plan) -> str:
        """Return the id with which to confirm it."""
        self._kept[id := secrets.token_hex(16)] = plan
        if len(self._kept) > _MAX_PREVIEWS:
            del self._kept[next(iter(self._kept))]
        return id

    async def get(self, id: str) -> Plan | None:
        return self._kept.get(id)

    async def take(self, id: str) -> Plan | None:
        return self._kept.pop(id, None)


class SavedPreviews(Previews):
    """Keeps them in a private folder, where the next console process of a `dev` command finds them."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    async def add(self, plan: Plan) -> str:
        return await asyncio.to_thread(self._write, plan)

    async def get(self, id: str) -> Plan | None:
        return await asyncio.to_thread(self._read, id, removes=False)

    async def take(self, id: str) -> Plan | None:
        return await asyncio.to_thread(self._read, id, removes=True)

    def _write(self, plan: Plan) -> str:
        file = self._folder / secrets.token_hex(16)
        file.touch(mode=0o600)
        file.write_text(json.dumps(asdict(plan)), encoding="ascii")
        for old in sorted(self._folder.iterdir(), key=lambda each: each.stat().st_mtime_ns)[:-_MAX_PREVIEWS]:
            old.unlink(missing_ok=True)
        return file.name

    def _read(self, id: str, *, removes: bool) -> Plan | None:
        if not re.fullmatch("[0-9a-f]{32}", id):
            return None
        try:
            text = (self._folder / id).read_text(encoding="ascii")
            if removes:
                (self._folder / id).unlink()  # Of two concurrent confirmations, only one gets past this.
        except FileNotFoundError:
            return None
        fields = json.loads(text)
        return Plan(**fields | {"shown": Preview(**fields["shown"])})
