"""Keeps a handler's blocking client from reaching another machine, because `verify` would repeat its call many times.

The test's event loop has no sockets, so an async client needs no such guard. Connections within this machine stay
possible: test servers, debuggers and asyncio on Windows make them.
"""

import socket
import sys
from collections.abc import Callable
from contextvars import ContextVar
from functools import cache
from ipaddress import IPv6Address, ip_address
from typing import Any

from ..fakes.loop import RealIOError

_ON_REFUSAL: ContextVar[Callable[[RealIOError], None]] = ContextVar("on refusal")


def refuse_connections(on_refusal: Callable[[RealIOError], None]) -> None:
    """Guard the current task, and whatever inherits its context. `on_refusal` gets errors that a handler may catch."""
    _add_hook()
    _ON_REFUSAL.set(on_refusal)


@cache  # Python cannot remove a hook.
def _add_hook() -> None:
    sys.addaudithook(_check_connection)


def _check_connection(event: str, arguments: tuple[Any, ...]) -> None:
    if event != "socket.connect" or not (on_refusal := _ON_REFUSAL.get(None)):
        return

    client, address = arguments
    if client.family not in (socket.AF_INET, socket.AF_INET6):
        return

    host, port, *_ = address
    host = host if isinstance(host, str) else host.decode()
    if not _is_local(host):
        client.close()  # Clients close their socket only after an `OSError`, which they would also retry.
        error = RealIOError(f"verify refused a connection to {host}, port {port}.")
        on_refusal(error)
        raise error


def _is_local(host: str) -> bool:
    """A server that listens on all interfaces reports an unspecified address, which also leads to this machine."""
    try:
        address = ip_address(host)
    except ValueError:
        return host.lower() in ("localhost", "")

    if isinstance(address, IPv6Address):
        address = address.ipv4_mapped or address
    return address.is_loopback or address.is_unspecified
