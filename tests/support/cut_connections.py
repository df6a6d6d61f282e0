"""Relays TCP connections to a local service, and cuts them as a broken network does."""

import asyncio
import re
from contextlib import asynccontextmanager, suppress

_PORT = re.compile(r"(?<=localhost:)\d+|(?<=127\.0\.0\.1:)\d+")


class Network:
    def __init__(self):
        self._writers = set()
        self._trigger = b""
        self._remaining = 0
        self._part_of_response = None
        self._is_down = False

    def cut_at(self, trigger: bytes, number: int, *, part_of_response: float | None = None):
        """Go down at the request with this number, among those that contain `trigger`.

        With `part_of_response`, the service gets that request, and the client gets that share of the response.
        """
        self._trigger = trigger
        self._remaining = number
        self._part_of_response = part_of_response

    def cut(self):
        self._is_down = True
        for writer in self._writers:
            writer.transport.abort()

    def restore(self):
        self._is_down = False

    async def relay(self, port, client_reader, client_writer):
        if self._is_down:
            client_writer.transport.abort()
            return
        service_reader, service_writer = await asyncio.open_connection("127.0.0.1", port)
        self._writers |= {client_writer, service_writer}
        is_last = False

        async def requests():
            nonlocal is_last
            while data := await client_reader.read(2**16):
                if self._remaining and self._trigger in data:
                    self._remaining -= 1
                    is_last = not self._remaining
                if is_last and self._part_of_response is None:
                    self.cut()
                    return
                service_writer.write(data)

        async def responses():
            while data := await service_reader.read(2**16):
                if is_last:
                    client_writer.write(data[: int(len(data) * self._part_of_response)])
                    self.cut()
                    return
                client_writer.write(data)

        async def pump(direction, writer):
            with suppress(ConnectionError):
                await direction()
            writer.close()

        await asyncio.gather(pump(requests, service_writer), pump(responses, client_writer))


@asynccontextmanager
async def over_network(connection_string):
    """Yield a `Network`, and a connection string whose endpoints lead through it."""
    network = Network()
    servers = {}
    for port in set(_PORT.findall(connection_string)):
        servers[port] = await asyncio.start_server(lambda *ends, to=int(port): network.relay(to, *ends), "127.0.0.1")
    try:
        yield network, _PORT.sub(lambda port: str(servers[port[0]].sockets[0].getsockname()[1]), connection_string)
    finally:
        network.cut()
        for server in servers.values():
            server.close()
            await server.wait_closed()
