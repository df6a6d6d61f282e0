"""Recognises a `NotPerformed` that was raised although the provider may have received the request.

`except requests.ConnectionError` also catches a connection that closes after the request was sent. The exception's
causes tell the two cases apart. They are matched by class name, because the core imports no HTTP client.
"""

from ..config.effects import NotPerformed

_BEFORE_SENDING = frozenset(
    {"ConnectTimeout", "ConnectTimeoutError", "ProxyError"}  # requests and urllib3
    | {"ConnectError", "PoolTimeout"}  # httpx
    | {"ClientConnectorError", "ConnectionTimeoutError"}  # aiohttp
    | {"URLError"}  # urllib
)
_AFTER_SENDING = frozenset(
    {"ConnectionResetError", "ConnectionAbortedError", "TimeoutError", "IncompleteRead"}  # the standard library
    | {"ProtocolError", "ReadTimeout", "ReadTimeoutError", "ReadError"}  # requests, urllib3 and httpx
    | {"ServerDisconnectedError", "ClientOSError", "ClientPayloadError"}  # aiohttp
    | {"ServiceResponseError"}  # the Azure SDKs
)


def lost_response(error: BaseException) -> BaseException | None:
    """Return the cause of `error` which shows that a request may have been sent and got no response, if any."""
    seen: set[int] = set()
    cause: BaseException | None = error

    while cause is not None and id(cause) not in seen:
        names = {kind.__name__ for kind in type(cause).__mro__}
        if names & _BEFORE_SENDING:
            return None
        if names & _AFTER_SENDING:
            return cause

        seen.add(id(cause))
        cause = cause.__cause__ if cause.__suppress_context__ else cause.__context__
    return None


def is_not_performed(error: BaseException | None) -> bool:
    """Return whether `error` shows that the call did not happen."""
    return isinstance(error, NotPerformed) and lost_response(error) is None
