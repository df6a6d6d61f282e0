"""Forwards TCP connections to a port on this machine."""

import asyncio
from contextlib import closing, suppress

CONNECT_SECONDS = 10.0
_CHUNK_BYTES = 64 * 1024


class Destination:
    """A server's port, and the connections that are being forwarded to it."""

    def __init__(self, port: int) -> None:
        self._port = port
        self._connections: set[asyncio.Task[None]] = set()

    def forward(self, received: bytes, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """`received` has already been read from the client."""
        connection = asyncio.create_task(self._forward(received, reader, writer))
        self._connections.add(connection)
        connection.add_done_callback(self._connections.discard)

    async def drain(self, seconds: float) -> None:
        """Wait until the connections have ended, but at most for this long."""
        if self._connections:
            await asyncio.wait(self._connections, timeout=seconds)

    async def _forward(
        self, received: bytes, from_client: asyncio.StreamReader, to_client: asyncio.StreamWriter
    ) -> None:
        with closing(to_client), suppress(OSError):
            connecting = asyncio.open_connection("127.0.0.1", self._port)
            from_server, to_server = await asyncio.wait_for(connecting, CONNECT_SECONDS)
            with closing(to_server):
                to_server.write(received)
                requests = asyncio.create_task(_copy(from_client, to_server))
                try:
                    await _copy(from_server, to_client)
                finally:
                    requests.cancel()


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with suppress(OSError):
        while data := await reader.read(_CHUNK_BYTES):
            writer.write(data)
            await writer.drain()
    with suppress(OSError):
        writer.write_eof()
