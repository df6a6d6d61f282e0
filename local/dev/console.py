"""Runs the console for the current version of the app, at one address and with one sign-in."""

import json
import secrets
import socket
import tempfile
from contextlib import ExitStack
from typing import Self

from ..stack.part import Command, Part
from .plan import Options

_VARIABLE = "IDEMPOTENT_CONSUMERS_DEV_CONSOLE"
"""Hands the socket and the secrets to a console process. Other users cannot read a process's environment."""


class Console:
    """The socket stays open while one console process replaces another, so no request is refused."""

    def __init__(self, options: Options) -> None:
        self._options = options
        self._secrets = {name: secrets.token_urlsafe(32) for name in ("token", "form_token", "session")}
        self._resources = ExitStack()
        self._previews = self._resources.enter_context(tempfile.TemporaryDirectory(prefix="dev-console-"))
        self._socket = self._resources.enter_context(socket.create_server(("127.0.0.1", 0)))
        self._running: Part | None = None
        self.url = f"http://127.0.0.1:{self._socket.getsockname()[1]}/?token={self._secrets['token']}"

    @property
    def is_running(self) -> bool:
        return self._running is not None

    async def restart(self) -> None:
        """Start a console that imports the app again. If that raises `PartFailed`, the previous one keeps running."""
        options, descriptor = self._options, self._socket.fileno()
        session = {_VARIABLE: json.dumps({"socket": descriptor, "previews": self._previews, **self._secrets})}
        command = Command("console", options.console, "console ready", options.app, session, (descriptor,))
        unwanted: Part | None
        unwanted = started = await Part.start(command, options.state)
        try:
            await started.announced()
            unwanted, self._running = self._running, started
        finally:
            if unwanted:
                await unwanted.stop()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        with self._resources:
            if self._running:
                await self._running.stop()
