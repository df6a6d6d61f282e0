"""Serves the console on a free port."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import partial
from pathlib import Path

from aiohttp import web

from ..operations.environment.services import Services
from ..operations.text import shell_words
from .actions import Actions
from .auth import Auth, add_security_headers
from .dev_session import DevSession
from .documents import DocumentPages
from .forms import MAX_BODY
from .loaded_code import LoadedCode
from .pages import Pages
from .previews import Previews, SavedPreviews
from .rendering import ROOT, CommandLine, Renderer
from .timers import TimerPage

_LOOPBACK = "127.0.0.1"
_LARGEST_FORM = 7 * MAX_BODY
"""The maximum request size in bytes. It allows for form encoding, which turns a one-byte line break into six bytes."""


def site(
    services: Services,
    auth: Auth,
    command_line: CommandLine = shell_words,
    previews: Previews | None = None,
    app_name: str = "",
    code: LoadedCode | None = None,
) -> web.Application:
    """Build the console's web application. Every route requires authentication, and that `code` has not changed."""
    renderer = Renderer(auth, services.target, command_line, app_name)
    actions = Actions(services, renderer, previews)
    middlewares = [auth.guard, renderer.explained, auth.guard_forms]
    if code:
        middlewares.append(web.middleware(partial(code.guard, actions)))

    application = web.Application(middlewares=middlewares, client_max_size=_LARGEST_FORM)
    application[ROOT] = auth.root
    application.on_response_prepare.append(add_security_headers)
    application.on_cleanup.append(actions.stop)

    pages = [route for kind in (Pages, DocumentPages, TimerPage) for route in kind(services, renderer).routes()]
    routes = [*pages, *actions.routes(), web.get("/style.css", _style)]
    application.add_routes(web.route(route.method, auth.root + route.path, route.handler) for route in routes)
    return application


async def _style(request: web.Request) -> web.FileResponse:  # noqa: ARG001 - aiohttp always passes `request`
    return web.FileResponse(Path(__file__).with_name("style.css"))


@asynccontextmanager
async def serving(services: Services, folder: Path, command_line: CommandLine = shell_words) -> AsyncIterator[str]:
    """Serve the console for the app in `folder` on a free loopback port, and yield its single-use sign-in URL."""
    code = LoadedCode(folder)
    await asyncio.to_thread(code.changed_files)

    auth = Auth()
    async with _running(site(services, auth, command_line, app_name=folder.name, code=code)) as port:
        yield f"http://{_LOOPBACK}:{port}/?token={auth.token}"


def serving_dev(
    services: Services, command_line: CommandLine, session: DevSession, app_name: str
) -> AbstractAsyncContextManager[int]:
    """Serve the console with the sign-in that `dev` keeps across reloads, and provide the port to forward to."""
    return _running(site(services, session.auth, command_line, SavedPreviews(session.previews), app_name))


@asynccontextmanager
async def _running(application: web.Application) -> AsyncIterator[int]:
    runner = web.AppRunner(application, access_log=None)  # a log would expose the sign-in token
    await runner.setup()
    try:
        await web.TCPSite(runner, _LOOPBACK, 0).start()
        yield runner.addresses[0][1]
    finally:
        await runner.cleanup()
