"""The token check of `$cbs`. Source: OASIS AMQP Claims-based Security 1.0.

The Python SDKs report the 404 for a missing entity as an authentication failure.
"""

from collections.abc import Callable

from ..amqp import Condition
from .addresses import entity_path
from .faults import MicrosoftCondition
from .requests import Request, Response

CBS_NODE = "$cbs"
TOKEN_TYPES = ("servicebus.windows.net:sastoken", "jwt")
ACCEPTED, BAD_REQUEST, UNAUTHORIZED, NOT_FOUND = 202, 400, 401, 404


class TokenCheck:
    """Takes tokens for what there is. Whether they grant anything is not checked here (see local/README.md)."""

    def __init__(self, exists: Callable[[str], bool]) -> None:
        """`exists` tells whether there is something at a path in lower case; an empty one is the namespace."""
        self._exists = exists

    def put_token(self, request: Request) -> Response:
        """Takes any token of a known type for an entity that is there."""
        if request.operation != "put-token":
            text = f"The operation {request.operation!r} is not supported."
            return Response(BAD_REQUEST, text, Condition.NOT_ALLOWED)
        if request.properties.get("type") not in TOKEN_TYPES or not request.body:
            text = f"A token of one of the types {', '.join(TOKEN_TYPES)} is needed."
            return Response(UNAUTHORIZED, text, MicrosoftCondition.AUTH_FAILED)
        audience = str(request.properties.get("name") or "")
        if not self._exists(entity_path(audience)):
            text = f"The messaging entity '{audience}' could not be found."
            return Response(NOT_FOUND, text, Condition.NOT_FOUND)
        return Response(ACCEPTED, "Accepted")
