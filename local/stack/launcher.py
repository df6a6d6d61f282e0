"""Starts parts one by one and remembers them, so that they end in the reverse order."""

import os
import socket
import sys
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field
from pathlib import Path

import aiohttp

from .channel import Channel
from .part import Command, Part, PortTaken

PACKAGE = __name__.removesuffix(".stack.launcher")
"""`local` in a checkout, `idempotent_consumers.local` when installed."""
ROOT = Path(__file__).parents[2 + PACKAGE.count(".")]
"""The checkout or site-packages, from which parts are started as modules."""
WITHOUT_CERTIFICATES = {"SSL_CERT_FILE": os.devnull}
"""For a process that opens no TLS connection. Importing aiohttp would parse the machine's certificates twice."""


@dataclass(frozen=True, slots=True)
class Launcher:
    """What every part needs to start."""

    exits: AsyncExitStack
    """Ends the parts, last started first."""
    session: aiohttp.ClientSession
    """For control calls."""
    logs: Path
    """The folder that the parts' output goes to."""
    parts: list[Part] = field(default_factory=list)
    """Started so far."""

    async def launch(
        self,
        name: str,
        arguments: Sequence[str],
        announcement: str,
        ports: Sequence[int],
        environment: Mapping[str, str] = WITHOUT_CERTIFICATES,
    ) -> list[int]:
        """Start a part and wait until it listens; answer its real ports. Raises PartFailed.

        `announcement` is a pattern of the line that tells the ports; `ports` are those asked for, 0 for a free one;
        `environment` is added to this process's own. Its default suits a stand-in.
        """
        for port in filter(None, ports):
            require_free(port, name)
        part = await Part.start(Command(name, arguments, announcement, ROOT, environment), self.logs)
        self.exits.push_async_callback(part.stop)
        try:
            ports_told = (await part.announced()).groups()
        except BaseException:
            await part.stop()
            raise
        self.parts.append(part)
        return [int(port) for port in ports_told]

    async def stop(self, name: str) -> None:
        """Stop the part with this name, if it runs, before the others."""
        for part in [each for each in self.parts if each.name == name]:
            self.parts.remove(part)
            await part.stop()

    def channel(self, part: str, port: int) -> Channel:
        """Control calls to a part on this port."""
        return Channel(part, f"http://127.0.0.1:{port}", self.session)


def module(name: str, *arguments: str) -> tuple[str, ...]:
    """The command line of a part that is one of our modules."""
    return (sys.executable, "-m", name, *arguments)


async def restart_on_port[T](start: Callable[[int], Awaitable[T]], earlier: int | None, configured: int) -> T:
    """Start a part on its earlier port if it can, and otherwise on the configured one, which is 0 for any free port.

    While a part is stopped, the system can give its port to any other socket, even to one of the part's successor.
    """
    if earlier:
        with suppress(PortTaken):
            return await start(earlier)
    return await start(configured)


def require_free(port: int, part: str) -> None:
    """Raises PortTaken if another program has the port."""
    try:
        socket.create_server(("127.0.0.1", port)).close()  # a port that only lingers from a past run is free
    except OSError as error:
        raise PortTaken(
            f"{part} needs port {port}, and another program has it. Stop that program, or use other ports:"
            " --free-ports (with make: FREE_PORTS=1)."
        ) from error
