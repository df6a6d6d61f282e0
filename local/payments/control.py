"""The controls under /_local: for tests, demos and people."""

from collections.abc import Awaitable, Callable
from typing import Any

from aiohttp import web

from ..controls import explanations
from .books import Books
from .faults import Faults
from .requests import Fault, Switches

PREFIX = "/_local"
# Method and path, what they take and do: `GET /_local` answers it, and GET wherever only POST does something.
ENDPOINTS = {
    "POST /charges": (
        'charges once: {"orderId": "1001", "amount": "12.30", "currency": "EUR"} with the header Idempotency-Key: "key"'
    ),
    "GET /charges/{key}": "what became of a key: 200, 404 when nothing was charged, 409 while it is under way",
    f"GET {PREFIX}/ready": "answers once the provider does",
    f"GET {PREFIX}/books": "all that was charged or declined, in order",
    f"GET {PREFIX}/switches": "how it behaves",
    f"POST {PREFIX}/switches": (
        '{"honours_keys": false}: a repeated key is charged again; {"can_be_asked": false}: nobody learns what became'
        ' of a key (501); {"limit": "250"}: what costs more is declined'
    ),
    f"GET {PREFIX}/faults": "the faults in force; DELETE removes them",
    f"POST {PREFIX}/faults": (
        '{"call": "charge" or "look_up", "order_id": "1001", "status": 503, "times": 10}: so many such calls fail, with'
        ' "times": null all; in place of status "drop": true, "hold": true or "delay_ms": n; with "when": "after" it is'
        " charged first"
    ),
    f"GET {PREFIX}/holds": "the calls that a fault holds",
    f"POST {PREFIX}/holds/release": '{"n": number of a held call}, or {} for all: they go on',
}


class Control:
    """Books, switches, faults and holds over HTTP."""

    def __init__(self, books: Books, faults: Faults, switches: Switches) -> None:
        self._books = books
        self._faults = faults
        self._switches = switches

    def routes(self) -> list[web.RouteDef]:
        return [
            *explanations(ENDPOINTS, "/", PREFIX),
            web.get(f"{PREFIX}/ready", _answering(lambda: {"ready": True})),
            web.get(f"{PREFIX}/books", _answering(self._entries)),
            web.get(f"{PREFIX}/switches", _answering(self._switches.model_dump)),
            web.post(f"{PREFIX}/switches", _said(self._switch)),
            web.get(f"{PREFIX}/faults", _answering(self._pending)),
            web.post(f"{PREFIX}/faults", _said(self._add_fault)),
            web.delete(f"{PREFIX}/faults", _answering(self._clear_faults)),
            web.get(f"{PREFIX}/holds", _answering(lambda: {"holds": self._faults.holds()})),
            web.post(f"{PREFIX}/holds/release", _said(self._release)),
        ]

    def _entries(self) -> dict[str, Any]:
        return {"charges": [{**entry.as_json(), "key": entry.key} for entry in self._books.entries()]}

    def _switch(self, body: dict[str, Any]) -> dict[str, Any]:
        wanted = Switches.model_validate({**self._switches.model_dump(), **body})
        for name, value in wanted.model_dump().items():
            setattr(self._switches, name, value)
        return self._switches.model_dump()

    def _pending(self) -> dict[str, Any]:
        return {"faults": self._faults.pending()}

    def _add_fault(self, body: dict[str, Any]) -> dict[str, Any]:
        self._faults.add(Fault.model_validate(body))
        return self._pending()

    def _clear_faults(self) -> dict[str, Any]:
        self._faults.clear()
        return self._pending()

    def _release(self, body: dict[str, Any]) -> dict[str, Any]:
        n = body.get("n")
        if n is not None and type(n) is not int:
            raise ValueError("'n' is the number of a held call")
        return {"released": self._faults.release(n)}


def _answering(answer: Callable[[], dict[str, Any]]) -> Callable[[web.Request], Awaitable[web.StreamResponse]]:
    async def handle(_: web.Request) -> web.StreamResponse:
        return web.json_response(answer())

    return handle


def _said(
    answer: Callable[[dict[str, Any]], dict[str, Any]],
) -> Callable[[web.Request], Awaitable[web.StreamResponse]]:
    """A handler of a JSON object whose complaints are answered with status 400."""

    async def handle(request: web.Request) -> web.StreamResponse:
        try:
            body = await request.json() if request.can_read_body else {}
            if not isinstance(body, dict):
                raise ValueError("send a JSON object")
            return web.json_response(answer(body))
        except ValueError as complaint:  # a ValidationError is one
            return web.json_response({"error": f"{complaint} (GET {PREFIX} shows what is taken)"}, status=400)

    return handle
