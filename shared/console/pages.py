"""What waits, and what became of a message. Nothing here changes anything, and no content is shown unless asked for."""

import asyncio
import re
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime

from aiohttp import web

from ..operations import effects, outbox, status, traffic
from ..operations.duplicates import duplicates
from ..operations.errors import Gaps
from ..operations.failed_messages import open_by_name
from ..operations.history import UNKNOWN, History, history
from ..operations.services import Services
from ..operations.text import labelled
from .diagram import Diagram
from .forms import FILTERS, EditableBody, selection
from .rendering import Renderer

_ROWS = 100
"""On a page."""
_NUMBER = re.compile(r"[0-9]{1,6}")

_RELEASED_PATHS = {"claims": "effects", "lines": "sessions"}


@dataclass(frozen=True, slots=True)
class Part[Row]:
    """A page of a long list."""

    rows: Sequence[Row]
    """Those on it."""
    number: int
    """From 1."""
    last: int
    """The last page's number."""

    @classmethod
    def of(cls, rows: Sequence[Row], asked: str) -> "Part[Row]":
        """`asked`: a page's number as it stands in an address; the nearest is taken, or the first."""
        last = max(1, -(-len(rows) // _ROWS))
        number = min(max(int(asked) if _NUMBER.fullmatch(asked) else 1, 1), last)
        return cls(rows[(number - 1) * _ROWS : number * _ROWS], number, last)


class Pages:
    """All that is only looked at."""

    def __init__(self, services: Services, renderer: Renderer) -> None:
        self._services = services
        self._renderer = renderer

    def routes(self) -> list[web.RouteDef]:
        """Where they are."""
        return [
            web.get("/", self._overview),
            web.get("/{pile:dead-letters|parked}", self._letters),
            web.get("/{pile:dead-letters|parked}/one", self._letter),
            web.get("/{command:effects|outbox|sessions|claims|lines}", self._waiting),
            web.get("/story", self._story),
        ]

    async def _overview(self, request: web.Request) -> web.Response:
        gaps = Gaps()
        found, goes_on, unsent, shares = await asyncio.gather(
            status.status(self._services, gaps),
            traffic.traffic(self._services, datetime.now(UTC)),
            outbox.oldest_unsent(self._services),
            duplicates(self._services),
        )
        if gaps.errors:
            raise gaps.errors[0]
        counts = Counter[str]()
        for each in found:
            counts[each.command] += each.count
        values = {
            "part": Part.of(found, _page(request)),
            "counts": counts,
            "traffic": goes_on,
            "unsent": unsent,
            "duplicates": shares,
        }
        return self._renderer.page(request, "overview.html", values)

    async def _letters(self, request: web.Request) -> web.Response:
        command, asked = request.match_info["pile"], {name: request.query.get(name, "") for name in FILTERS}
        found = await status.SOURCES[command](self._services).find(selection(asked))
        values = {
            "command": command,
            "asked": asked,
            "consumers": sorted(self._services.consumers),
            "part": Part.of(sorted(found, key=lambda letter: letter.since), _page(request)),
            "counts": Counter(letter.reason for letter in found),
        }
        return self._renderer.page(request, "letters.html", values)

    async def _letter(self, request: web.Request) -> web.Response:
        command, name = request.match_info["pile"], request.query.get("name", "")
        found = await open_by_name(status.SOURCES[command](self._services), name)
        body = EditableBody.of(found.delivery.body) if "body" in request.query else None
        values = {"command": command, "letter": found.failed, "facts": labelled(found.details()), "body": body}
        return self._renderer.page(request, "letter.html", values)

    async def _waiting(self, request: web.Request) -> web.Response:
        command = request.match_info["command"]
        command = _RELEASED_PATHS.get(command, command)
        found = sorted(await status.PENDING[command](self._services), key=lambda each: each.since)
        part, rows = Part.of(found, _page(request)), []
        for each in await status.with_next_steps(self._services, command, part.rows, Gaps()):
            sending = "send" if each.state == outbox.PARKED else "give-up"
            action = {"effects": "resolve", "sessions": "unblock", "outbox": sending}[command]
            rows.append((each, [action], effects.unresolved(each)))
        values = {"command": command, "part": Part(rows, part.number, part.last)}
        return self._renderer.page(request, "waiting.html", values)

    async def _story(self, request: web.Request) -> web.Response:
        asked, source = request.query.get("id", "").strip(), request.query.get("source", "").strip()
        gaps = Gaps()
        found = await history(self._services, asked, source or None, gaps) if asked else History((), ())
        events, places, unsaid = found.events, found.documents, " ".join(map(str, (*gaps.errors, *gaps.notes)))
        values = {
            "asked": asked,
            "source": source,
            "events": events,
            "places": places,
            "unsaid": unsaid,
            "picture": Diagram.of(events),
            "unknown": UNKNOWN if asked and not events and not gaps.errors else "",
        }
        return self._renderer.page(request, "story.html", values)


def _page(request: web.Request) -> str:
    return request.query.get("page", "")
