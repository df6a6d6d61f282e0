"""Reads the body of Starlette's request for comparison, and leaves it readable for the function.

FastAPI and HTTP streams give a function the request before its body has arrived. A large upload is left alone,
because the function may stream it.
"""

import asyncio
import json
from collections.abc import AsyncIterator, Coroutine
from contextlib import closing, suppress
from importlib import import_module
from typing import Any, NamedTuple, cast

from ...idempotency import Delivery
from ...idempotency.diagnostics.mistakes import LikelyMistake
from ...idempotency.keys.fields import without_boundary

MAX_BYTES = 2**20
_SECONDS = 200.0
"""Azure ends an HTTP request after 230 seconds."""
_FORMS = ("multipart/", "application/x-www-form-urlencoded")
_UNREAD_FORM = b"\0"
_CANNOT_WAIT = (
    "A `def` function with @app.once cannot wait for a request's body on the event loop. "
    "Call it with `await asyncio.to_thread(helper, request)`, or make it `async def`."
)


class Read(NamedTuple):
    body: bytes | None
    """None for a form or a large upload."""
    request: Any
    """The request from which the function can read the whole body."""
    form: bytes | None = None
    """What every copy of a form repeats. All large forms have the same value."""


async def read(request: Any, *, is_route: bool) -> Read:
    """Raises `TimeoutError` if the body does not arrive. Only a route's request is ever replaced."""
    async with asyncio.timeout(_SECONDS):
        return await _read(request, is_route)


def read_blocking(request: Any, worker_loop: asyncio.AbstractEventLoop | None, *, is_route: bool) -> Read:
    """Like `read`, but for a `def` function. The body arrives on the event loop of the request's server."""
    with suppress(RuntimeError):  # This thread is not one of FastAPI's.
        return cast(Read, import_module("anyio.from_thread").run(lambda: read(request, is_route=is_route)))

    if worker_loop and worker_loop.is_running() and worker_loop is not running_loop():
        return asyncio.run_coroutine_threadsafe(read(request, is_route=is_route), worker_loop).result(_SECONDS)
    return _without_waiting(_read(request, is_route))


def running_loop() -> asyncio.AbstractEventLoop | None:
    with suppress(RuntimeError):
        return asyncio.get_running_loop()
    return None


async def _read(request: Any, is_route: bool) -> Read:
    content_type = request.headers.get("content-type", "")
    media_type = content_type.partition(";")[0].strip().lower()
    if media_type.startswith(_FORMS):
        return await _read_form(request, content_type, is_route)

    with suppress(RuntimeError):  # Other code has consumed the stream.
        return await _read_small(request, may_replace=is_route and media_type.endswith(("/json", "+json")))
    return Read(None, request)


async def _read_form(request: Any, content_type: str, is_route: bool) -> Read:
    try:
        body, request, _ = await _read_small(request, may_replace=is_route)
    except RuntimeError:  # The stream has been consumed.
        return Read(None, request, await _parsed_form(request))

    if body is None:
        return Read(None, request, _UNREAD_FORM)
    whole = Delivery(source="", message_id=None, body=body, content_type=content_type)
    return Read(None, request, without_boundary(whole) or body)


async def _parsed_form(request: Any) -> bytes:
    """Describe the form that FastAPI has parsed, which Starlette keeps. Of a file, only the name and size count."""
    with suppress(RuntimeError):  # Other code has consumed the stream.
        fields = (await request.form()).multi_items()
        return json.dumps(fields, default=lambda file: [file.filename, file.size]).encode()
    return _UNREAD_FORM


async def _read_small(request: Any, *, may_replace: bool) -> Read:
    """Read a body within the limit. One of unknown length is read only if the request may be replaced."""
    if "transfer-encoding" in request.headers:
        return await _read_ahead(request) if may_replace else Read(None, request)

    length = request.headers.get("content-length", "0")
    is_small = length.isdecimal() and int(length) <= MAX_BYTES
    return Read(await request.body() if is_small else None, request)  # Starlette keeps it.


async def _read_ahead(request: Any) -> Read:
    """Read a body of unknown length up to the limit. Some clients, such as .NET's, send all JSON in chunks."""
    stream = request.stream()
    received = bytearray()
    async for chunk in stream:
        received += chunk
        if len(received) > MAX_BYTES:
            break

    start = bytes(received)
    messages = _as_messages(start, stream)

    async def receive() -> Any:
        return await anext(messages, None) or await request.receive()

    return Read(start if len(start) <= MAX_BYTES else None, type(request)(request.scope, receive))


async def _as_messages(start: bytes, rest: AsyncIterator[bytes]) -> AsyncIterator[dict[str, object]]:
    yield {"type": "http.request", "body": start, "more_body": True}
    async for chunk in rest:
        yield {"type": "http.request", "body": chunk, "more_body": True}
    yield {"type": "http.request", "body": b"", "more_body": False}


def _without_waiting(reading: Coroutine[Any, Any, Read]) -> Read:
    """Take a body that has already arrived, as in a test."""
    with closing(reading):
        try:
            reading.send(None)
        except StopIteration as finished:
            return cast(Read, finished.value)
    raise LikelyMistake(_CANNOT_WAIT)
