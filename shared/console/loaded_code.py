"""Stops a console from judging messages by code that has changed since the process imported it.

Python cannot replace an imported app, so the operator must start the console again. `dev` does that by itself.
"""

import asyncio
import sys
from contextlib import suppress
from functools import cache
from pathlib import Path
from zlib import crc32

from aiohttp import web
from aiohttp.typedefs import Handler

from ..operations.errors import InvalidRequest
from ..operations.text import first_names
from .actions import Actions
from .rendering import section_of


class LoadedCode:
    """The content of `topology.json` and of each imported module, as it was when this object first saw the file."""

    def __init__(self, folder: Path) -> None:
        self._checksums: dict[str, int | None] = {}
        self._topology = str(folder / "topology.json")

    def changed_files(self) -> list[str]:
        """Name the files that differ now, and begin to watch any new ones. It reads files."""
        imported = [getattr(module, "__file__", None) for module in sys.modules.copy().values()]
        current = {file: _checksum(file) for file in (*imported, self._topology) if isinstance(file, str)}
        return [file for file, checksum in current.items() if self._checksums.setdefault(file, checksum) != checksum]

    async def guard(self, actions: Actions, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Middleware that refuses requests while a file differs. A confirmed action can still be followed."""
        changed = await asyncio.to_thread(self.changed_files)
        if changed and section_of(request) != "style.css" and not actions.follows_run(request):
            raise InvalidRequest(
                f"The code has changed since this console started: {first_names(changed, 3)}. This console would "
                "judge messages by the old code. Let any running action finish, then stop the console and start "
                "it again."
            )

        try:
            return await handler(request)
        finally:
            await asyncio.to_thread(self.changed_files)  # The app's functions may have imported further modules.


def _checksum(file: str) -> int | None:
    """Return None if the file cannot be read."""
    with suppress(OSError):
        about = Path(file).stat()
        return _checksum_of_version(file, about.st_mtime_ns, about.st_size)
    return None


@cache
def _checksum_of_version(file: str, *_version: int) -> int:
    return crc32(Path(file).read_bytes())
