"""Tells a lost connection from a programming error, which the SDKs can report with the same exception."""

import socket
import ssl
import traceback
from collections.abc import Iterator

from aiohttp import ClientPayloadError, ServerDisconnectedError
from azure.servicebus.exceptions import ServiceBusError

_DROPPED = (ConnectionError, ServerDisconnectedError, ClientPayloadError)
_AMQP_CONDITIONS = (b"amqp:socket-error", b"amqp:connection:forced")
_OTHER_CAUSES = (socket.gaierror, ssl.SSLCertVerificationError, TimeoutError)
"""The AMQP clients report these as socket errors too. Their own text says more."""
_MISTAKES = (AttributeError, TypeError, LookupError, NameError, AssertionError)
_AMQP_CLIENTS = ("azure.servicebus.", "azure.eventhub.")


def connection_problem(error: BaseException) -> str | None:
    """Say what happened to the connection, if that is why an SDK has raised `error`."""
    underlying = list(_underlying(error))
    if any(isinstance(cause, _OTHER_CAUSES) for cause in underlying):
        return None
    if any(isinstance(cause, ConnectionRefusedError) for cause in underlying):
        return "the connection was refused"
    return "the connection was lost" if any(map(_shows_loss, underlying)) else None


def mistake_in(error: BaseException) -> BaseException | None:
    """Return the programming error that the Service Bus SDK has wrapped as if the service had failed."""
    inner = error.inner_exception if isinstance(error, ServiceBusError) else None
    return inner if isinstance(inner, _MISTAKES) and not _used_closed_link(inner) else None


def _shows_loss(error: BaseException) -> bool:
    condition = getattr(error, "condition", None)
    return isinstance(error, _DROPPED) or condition in _AMQP_CONDITIONS or _used_closed_link(error)


def _used_closed_link(error: BaseException) -> bool:
    """An AMQP client sets its links to None when their connection ends, while its other tasks still use them."""
    if not (isinstance(error, AttributeError) and error.name and error.obj is None):
        return False
    modules = [frame.f_globals.get("__name__", "") for frame, _ in traceback.walk_tb(error.__traceback__)]
    return bool(modules) and modules[-1].startswith(_AMQP_CLIENTS) and ".aio." in modules[-1]


def _underlying(error: BaseException | None) -> Iterator[BaseException]:
    """Yield `error` and what led to it. The SDKs often name no cause."""
    seen = []
    while error and error not in seen:
        yield error
        seen.append(error)
        error = error.__cause__ or getattr(error, "inner_exception", None) or error.__context__
