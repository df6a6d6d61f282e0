"""Runs the console for the current version of the app, at one address and with one sign-in."""

import asyncio
import json
import secrets
import tempfile
from contextlib import ExitStack
from typing import Self

from ..stack.part import Command, Part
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

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self._port}/?token={self._secrets['token']}"

    @property
    def is_running(self) -> bool:
        return self._running is not None

    async def restart(self) -> None:
        """Start a console that imports the app again. If that raises `PartFailed`, the previous one keeps running."""
        options = self._options
        session = json.dumps({"port": self._port, "previews": self._previews, **self._secrets})
        environment = {**HELPER_ENVIRONMENT, _VARIABLE: session}
        command = Command("console", options.console, r"console ready on port (\d+)\s", options.app, environment)
        unwanted: Part | None
        unwanted = started = await Part.start(command, options.state)
        try:
            port = int((await started.announced())[1])
            unwanted, self._running = self._running, started
            previous, self._destination = self._destination, Destination(port)
            if previous:  # A console that stops closes a connection whose request has not arrived yet.
                await previous.drain(_DRAIN_SECONDS)
        finally:
            if unwanted:
                await unwanted.stop()

    def _forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if self._destination:
            self._destination.forward(reader, writer)
        else:
            writer.close()

    async def __aenter__(self) -> Self:
        server = await asyncio.start_server(self._forward, "127.0.0.1", 0)
        self._resources.callback(server.close)
        self._port = server.sockets[0].getsockname()[1]
        return self

    async def __aexit__(self, *_: object) -> None:
        with self._resources:
            if self._running:
                await self._running.stop()
