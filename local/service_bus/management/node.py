"""The management node of an entity."""

from collections.abc import Mapping

from ...amqp import AmqpError, Condition
from ...broker import InvalidRequest, Request, Response
from ..faults import ServiceBusCondition
from .fields import Operation, named

OPERATION_PREFIX = "com.microsoft:"
BAD_REQUEST = 400
STATUS_OF_CONDITION: dict[str, int] = {
    Condition.NOT_FOUND: 404,
    ServiceBusCondition.MESSAGE_NOT_FOUND: 404,
    ServiceBusCondition.ENTITY_ALREADY_EXISTS: 409,
    ServiceBusCondition.MESSAGE_LOCK_LOST: 410,
    ServiceBusCondition.SESSION_LOCK_LOST: 410,
    Condition.NOT_IMPLEMENTED: 501,
}


class Node:
    """Answers requests with the operations that an entity has."""

    def __init__(self, operations: Mapping[str, Operation]) -> None:
        """`operations` by name, without the prefix that all names have."""
        self._operations = operations

    def handle(self, request: Request) -> Response:
        """Execute a request; what is wrong with it is in the response."""
        try:
            operation = self._operations.get(request.operation.removeprefix(OPERATION_PREFIX))
            if operation is None:
                raise AmqpError(Condition.NOT_IMPLEMENTED, f"The operation {request.operation!r} is not supported.")
            if not isinstance(request.body, dict):
                raise InvalidRequest("The body of a management request must be a map.")
            return operation(named(request.body))
        except AmqpError as error:
            status = STATUS_OF_CONDITION.get(error.condition, BAD_REQUEST)
            return Response(status, error.description, error.condition)
