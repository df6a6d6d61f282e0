"""Runs the console for the current version of the app, at one address and with one sign-in."""

import asyncio
import json
import secrets
import tempfile
from collections.abc import Coroutine
from contextlib import ExitStack, suppress
from typing import Any, Self

from ..stack.following import show
from ..stack.part import Command, Part, PartFailed
from ..stack.processes import HELPER_ENVIRONMENT
from .forwarding import Destination
from .plan import Options

_VARIABLE = "IDEMPOTENT_CONSUMERS_DEV_CONSOLE"
"""Hands the secrets to a console process. Other users cannot read a process's environment."""
_DRAIN_SECONDS = 5.0


class Console:
    """Listens while one console process replaces another, and forwards to the current one, so no request is refused."""

    def __init__(self, options: Options) -> None:
        self._options = options
        self._secrets = {name: secrets.token_urlsafe(32) for name in ("token", "form_token", "session", "root")}
        self._resources = ExitStack()
        self._previews = self._resources.enter_context(tempfile.TemporaryDirectory(prefix="dev-console-"))
        self._port = 0
        self._running: Part | None = None
        self._destination: Destination | None = None
        self._is_outdated = False
        self._replacing = asyncio.Lock()
        self._tasks: set[asyncio.Task[None]] = set()

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self._port}/?token={self._secrets['token']}"

    @property
    def is_running(self) -> bool:
        return self._running is not None

    def outdate(self) -> None:
        """Let the next request replace the console. Most reloads are followed by another one before it is opened."""
        self._is_outdated = True

    async def restart(self) -> None:
        """Start a console that imports the app again. If that raises `PartFailed`, the previous one keeps running."""
        options = self._options
        session = json.dumps({"port": self._port, "previews": self._previews, **self._secrets})
        environment = {**HELPER_ENVIRONMENT, _VARIABLE: session}
        command = Command("console", options.console, r"console ready on port (\d+)\s", options.app, environment)
        started = await Part.start(command, options.state)
        try:
            port = int((await started.announced())[1])
        except BaseException:
            await started.stop()
            raise

        if self._running and self._destination:
            self._begin(_retire(self._running, self._destination))
        self._running = started
        self._destination = Destination(port)

    async def _forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with ExitStack() as unused, suppress(OSError):
            unused.callback(writer.close)
            # A browser connects before it has a request, so only the first byte decides which console answers.
            if received := await reader.read(1):
                await self._replace_if_outdated()
                if self._destination:
                    self._destination.forward(received, reader, writer)
                    unused.pop_all()

    async def _replace_if_outdated(self) -> None:
        async with self._replacing:
            if self._is_outdated:
                self._is_outdated = False
                try:
                    await self.restart()
                except PartFailed as failure:
                    show(f"{failure}\nThe console stays open, with the last version of the app that it could import.")

    def _begin(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def __aenter__(self) -> Self:
        self._server = await asyncio.start_server(lambda *client: self._begin(self._forward(*client)), "127.0.0.1", 0)
        self._port = self._server.sockets[0].getsockname()[1]
        return self

    async def __aexit__(self, *_: object) -> None:
        with self._resources:
            self._server.close()
            for task in self._tasks:
                task.cancel()
            await asyncio.gather(*self._tasks, return_exceptions=True)
            if self._running:
                await self._running.stop()


async def _retire(console: Part, destination: Destination) -> None:
    try:
        await destination.drain(_DRAIN_SECONDS)  # A console that stops closes a connection whose request is incomplete.
    finally:
        await console.stop()
