"""Creates every aiohttp session of the library, so that a cancelled connect closes no other file.

The Functions worker runs on uvloop. If a timeout cancels a connect while uvloop takes over aiohttp's socket, uvloop
closes the descriptor but does not tell the socket object. The garbage collector later closes the same number again,
when it may belong to another file or connection. See https://github.com/MagicStack/uvloop/issues/738.
"""

import asyncio
import inspect
import socket
from typing import Any
from urllib.request import getproxies

import aiohttp

_HAS_SOCKET_FACTORY = "socket_factory" in inspect.signature(aiohttp.TCPConnector).parameters
"""True from aiohttp 3.12 on."""


class _LoopOwnedSocket(socket.socket):
    """Is not closed by the garbage collector. aiohttp closes it if it does not connect, and uvloop if it does."""

    def __del__(self) -> None:
        self.detach()


def _create_socket(address_info: tuple[Any, ...]) -> socket.socket:
    family, kind, protocol, *_ = address_info
    # asyncio's own loops do not have the fault, and rely on the socket object to close an abandoned connection.
    if isinstance(asyncio.get_running_loop(), asyncio.BaseEventLoop):
        return socket.socket(family, kind, protocol)
    return _LoopOwnedSocket(family, kind, protocol)


def _has_proxy() -> bool:
    return not getproxies().keys().isdisjoint({"http", "https"})


def client_session(**options: Any) -> aiohttp.ClientSession:
    """Create a session on the running event loop, with the options of `ClientSession`. The caller closes it."""
    connector = aiohttp.TCPConnector(socket_factory=_create_socket) if _HAS_SOCKET_FACTORY else aiohttp.TCPConnector()
    return aiohttp.ClientSession(connector=connector, **options)


class SdkSession:
    """The `session=` of one Azure SDK client, credential or transport, which closes it.

    It creates the real session on first use, because clients are also created outside the event loop that uses them,
    or only to check a connection string. Passing `transport=` instead would discard the timeouts and TLS settings
    that each SDK gives its own transport.
    """

    def __init__(self, *, use_proxy_settings: bool = True) -> None:
        self._use_proxy_settings = use_proxy_settings
        self._session: aiohttp.ClientSession | None = None

    def __getattr__(self, name: str) -> Any:
        return getattr(self._opened(), name)

    async def __aenter__(self) -> aiohttp.ClientSession:
        return await self._opened().__aenter__()

    async def close(self) -> None:
        """Each credential of a chain calls this."""
        if self._session:
            await self._session.close()

    def _opened(self) -> aiohttp.ClientSession:
        if self._session is None:
            # With `trust_env`, every request waits for two thread jobs, which look for a proxy and a .netrc file.
            trust_env = self._use_proxy_settings and _has_proxy()
            cookies = aiohttp.DummyCookieJar()
            # azure-core sets these options only on a session that it creates.
            self._session = client_session(trust_env=trust_env, cookie_jar=cookies, auto_decompress=False)
        return self._session
