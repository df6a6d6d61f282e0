"""Gives token requests their timeouts, and tells their errors from those of the service that needed the token."""

import traceback
from collections.abc import Mapping
from typing import Any

TOKEN_TIMEOUTS: Mapping[str, Any] = {"connection_timeout": 15, "read_timeout": 15}
"""The options of every credential, in seconds. The SDK's default is five minutes.

The library's own deadlines are not enough: the Cosmos DB SDK also asks for a token in a background task, and all
requests wait for that task.
"""


def token_problem(error: Exception, sign_in: str = "") -> str | None:
    """Describe the error if a credential caused it. `sign_in` describes the identity.

    The credential's own text is left out, because it can quote the endpoint's response.
    A failure to renew a token is such an error too, even before the old token expires.
    """
    cause = _credential_error(error)
    if cause is None:
        return None

    status = getattr(cause, "status_code", None)
    detail = f"status {status}" if status else type(cause).__name__
    return f"no token could be obtained ({detail}). Check the identity and its token endpoint. {sign_in}".rstrip()


def _credential_error(error: BaseException | None) -> Exception | None:
    """Return the exception of the chain that came out of azure-identity.

    Its class does not show that. Storage raises `ClientAuthenticationError` too, and a credential that cannot connect
    raises the same error as any other client.
    """
    seen = []
    while isinstance(error, Exception) and error not in seen:
        modules = (frame.f_globals.get("__name__", "") for frame, _ in traceback.walk_tb(error.__traceback__))
        if any(module.startswith("azure.identity.") for module in modules):
            return error
        seen.append(error)
        error = error.__cause__ or error.__context__  # The Event Hubs SDK names no cause.
    return None
