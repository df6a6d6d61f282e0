"""A TCP proxy between the app and a local service, which a test can disconnect to simulate an outage."""

import asyncio
import re
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from typing import Self


class Cable:
    """Forwards TCP connections to a local port. `pull` starts an outage and `plug` ends it."""

    def __init__(self, target: int) -> None:
        self._target = target
        self._plugged_in = True
        self._open: set[asyncio.StreamWriter] = set()
        self._byte_limit: int | None = None
        self.port = 0
        """The proxy's port. Connect to it instead of the service's port."""
        self.refused = 0
        """The number of connections that were attempted during an outage."""
        self.is_stuck = False
        """Whether a connection has stalled at the limit set by `stall_after`."""

    @classmethod
    @asynccontextmanager
    async def to(cls, port: int) -> AsyncIterator[Self]:
        cable = cls(port)
        server = await asyncio.start_server(cable._connected, "127.0.0.1", 0)
        cable.port = server.sockets[0].getsockname()[1]
        try:
            yield cable
        finally:
            server.close()
            cable.pull()

    def pull(self) -> None:
        """Abort all open connections, and reject new ones."""
        self._plugged_in = False
        for writer in self._open:
            writer.transport.abort()

    def plug(self) -> None:
        """Forward connections normally again."""
        self._plugged_in, self._byte_limit, self.is_stuck = True, None, False

    def stall_after(self, size: int) -> None:
        """Stall any connection permanently once it has sent more than `size` bytes. `plug` removes the limit."""
        self._byte_limit = size

    async def _connected(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if not self._plugged_in:
            self.refused += 1
            writer.transport.abort()
            return
        their_reader, their_writer = await asyncio.open_connection("127.0.0.1", self._target)
        await asyncio.gather(
            self._carry(reader, their_writer, to_service=True), self._carry(their_reader, writer, to_service=False)
        )

    async def _carry(self, source: asyncio.StreamReader, sink: asyncio.StreamWriter, *, to_service: bool) -> None:
        self._open.add(sink)
        sent, is_stuck = 0, False
        with suppress(ConnectionError):
            while data := await source.read(65536):
                if to_service and self._byte_limit is not None:
                    sent += len(data)
                    is_stuck = is_stuck or sent > self._byte_limit
                    self.is_stuck = self.is_stuck or is_stuck
                if is_stuck:
                    continue  # discard the data, but keep reading to notice when the connection closes
                sink.write(data)
                await sink.drain()
        self._open.discard(sink)
        sink.close()


async def proxied(cables: AsyncExitStack, text: str) -> tuple[str, list[Cable]]:
    """Start a proxy for each local port in a connection string. Return the rewritten string and the proxies."""
    ports = sorted(set(re.findall(r"(?:127\.0\.0\.1|localhost):(\d+)", text)))
    made = [await cables.enter_async_context(Cable.to(int(port))) for port in ports]
    for port, cable in zip(ports, made, strict=True):
        text = text.replace(f":{port}", f":{cable.port}")
    return text, made
