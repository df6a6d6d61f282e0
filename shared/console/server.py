"""Serves the console on a free port, or on the socket that the `dev` command holds."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

from aiohttp import web

from ..operations.environment.services import Services
from ..operations.text import shell_words
from .actions import Actions
from .auth import Auth
from .dev_session import DevSession
from .forms import MAX_BODY
from .pages import Pages
from .previews import Previews, SavedPreviews
from .rendering import CommandLine, Renderer

_LOOPBACK = "127.0.0.1"
_LARGEST_FORM = 7 * MAX_BODY
"""The maximum request size in bytes. It allows for form encoding, which turns a one-byte line break into six bytes."""
_DRAIN_SECONDS = 5.0


def site(
    services: Services, auth: Auth, command_line: CommandLine = shell_words, previews: Previews | None = None
) -> web.Application:
    """Build the console's web application. Every route requires authentication."""
    renderer = Renderer(auth, services.target, command_line)
    application = web.Application(middlewares=[auth.guard, renderer.explained], client_max_size=_LARGEST_FORM)
    application.add_routes(Pages(services, renderer).routes())
    application.add_routes(Actions(services, renderer, previews).routes())
    application.router.add_get("/style.css", _style)
    return application


async def _style(request: web.Request) -> web.FileResponse:  # noqa: ARG001 - aiohttp always passes `request`
    return web.FileResponse(Path(__file__).with_name("style.css"))


@asynccontextmanager
async def serving(services: Services, command_line: CommandLine = shell_words) -> AsyncIterator[str]:
    """Serve the console on a free loopback port, and yield its single-use sign-in URL."""
    auth = Auth()
    async with _running(site(services, auth, command_line)) as runner:
        await web.TCPSite(runner, _LOOPBACK, 0).start()
        port = runner.addresses[0][1]
        yield f"http://{_LOOPBACK}:{port}/?token={auth.token}"


@asynccontextmanager
async def serving_dev(services: Services, command_line: CommandLine, session: DevSession) -> AsyncIterator[None]:
    """Serve the console at the address, and with the sign-in, that `dev` keeps across reloads."""
    async with _running(site(services, session.auth, command_line, SavedPreviews(session.previews))) as runner:
        await web.SockSite(runner, session.listener).start()
        yield
        await _drain(runner, session)


async def _drain(runner: web.AppRunner, session: DevSession) -> None:
    """Leave new connections to the next console, and wait for the accepted ones to end.

    aiohttp's own shutdown closes a connection whose request has not arrived yet, without a response.
    """
    asyncio.get_running_loop().remove_reader(session.listener)
    with suppress(TimeoutError):
        async with asyncio.timeout(_DRAIN_SECONDS):
            while True:
                await asyncio.sleep(0.05)  # A connection is listed shortly after it has been accepted.
                if not (runner.server and runner.server.connections):
                    return


@asynccontextmanager
async def _running(application: web.Application) -> AsyncIterator[web.AppRunner]:
    runner = web.AppRunner(application, access_log=None)  # a log would expose the sign-in token
    await runner.setup()
    try:
        yield runner
    finally:
        await runner.cleanup()
