"""Keeps the previewed changes that await the operator's confirmation. Each can be confirmed once."""

import asyncio
import json
import re
import secrets
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path

_MAX_PREVIEWS = 100
"""The oldest is dropped first."""


@dataclass(frozen=True, slots=True)
class Preview:
    section: str
    action: str
    form: Mapping[str, str]
    names: Sequence[str] = ()
    """The selected messages, so that confirming does not affect any that fail after the preview."""
    matched: int = 0
    """How many items were selected, if `names` has only a part of them."""
    accepted: Sequence[str] = ()
    """The kinds of risk whose checkboxes the operator has ticked."""
    shown: Mapping[str, str] = field(default_factory=dict)
    """The version of each item in the preview, by its place."""
    changes: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """The warnings of each item that the preview would change, by its name."""
    risks: Mapping[str, str] = field(default_factory=dict)
    """The explanation beside each checkbox, by its kind of risk."""
    finished: Sequence[str] = ()
    """The items that are no longer among `names`, because an interrupted try has changed them."""
    was_interrupted: bool = False

    @property
    def part(self) -> str:
        """The end of the title of an action that covers only some of the selected items."""
        return f" the first {len(self.names):,} of {self.matched:,}" if self.matched else ""


class Previews:
    """Keeps them in memory."""

    def __init__(self) -> None:
        self._kept: dict[str, Preview] = {}

    async def add(self, preview: Preview) -> str:
        """Return the id with which to confirm it."""
        self._kept[id := secrets.token_hex(16)] = preview
        if len(self._kept) > _MAX_PREVIEWS:
            del self._kept[next(iter(self._kept))]
        return id

    async def get(self, id: str) -> Preview | None:
        return self._kept.get(id)

    async def take(self, id: str) -> Preview | None:
        return self._kept.pop(id, None)


class SavedPreviews(Previews):
    """Keeps them in a private folder, where the next console process of a `dev` command finds them."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    async def add(self, preview: Preview) -> str:
        return await asyncio.to_thread(self._write, preview)

    async def get(self, id: str) -> Preview | None:
        return await asyncio.to_thread(self._read, id, removes=False)

    async def take(self, id: str) -> Preview | None:
        return await asyncio.to_thread(self._read, id, removes=True)

    def _write(self, preview: Preview) -> str:
        file = self._folder / secrets.token_hex(16)
        file.touch(mode=0o600)
        file.write_text(json.dumps(asdict(preview)), encoding="ascii")
        for old in sorted(self._folder.iterdir(), key=lambda each: each.stat().st_mtime_ns)[:-_MAX_PREVIEWS]:
            old.unlink(missing_ok=True)
        return file.name

    def _read(self, id: str, *, removes: bool) -> Preview | None:
        if not re.fullmatch("[0-9a-f]{32}", id):
            return None
        try:
            text = (self._folder / id).read_text(encoding="ascii")
            if removes:
                (self._folder / id).unlink()  # Of two concurrent confirmations, only one gets past this.
        except FileNotFoundError:
            return None
        return Preview(**json.loads(text))
