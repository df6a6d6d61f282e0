"""Operations on messages: of a queue or subscription, and, as far as they only send, of a topic."""

import uuid
from collections.abc import Mapping
from typing import Any

from ...amqp import Accepted, AmqpError, Condition, ErrorInfo, Modified, Outcome, Rejected
from ...amqp.values import longs, timestamps
from ...broker import InvalidRequest, Response
from ..encoding import read_message, write_message
from ..faults import ServiceBusCondition
from ..queue import Queue
from ..reasons import DESCRIPTION_PROPERTY, REASON_PROPERTY
from ..senders import Entity
from ..settlement import settle
from ..stored import StoredMessage
from .fields import NO_CONTENT, OK, Operation, array, field, optional

RECEIVE_AND_DELETE = 0  # receiver-settle-mode "first": the messages are gone when given


def scheduling_operations(entity: Entity) -> dict[str, Operation]:
    """What senders ask for."""

    def schedule(body: Mapping[str, Any]) -> Response:
        entries = field(body, "messages", list)
        if not all(isinstance(entry, dict) for entry in entries):
            raise InvalidRequest("'messages' must hold maps.")
        submissions = [read_message(field(entry, "message", bytes)) for entry in entries]
        if any(submission.scheduled_for_ms is None for submission in submissions):
            raise InvalidRequest("A message to schedule must have the annotation x-opt-scheduled-enqueue-time.")
        return Response(OK, "OK", body={"sequence-numbers": longs(entity.send(submissions))})

    def cancel(body: Mapping[str, Any]) -> Response:
        entity.cancel_scheduled(array(body, "sequence-numbers", int))
        return Response(OK, "OK")

    return {"schedule-message": schedule, "cancel-scheduled-message": cancel}


def message_operations(queue: Queue) -> dict[str, Operation]:
    """What receivers ask for."""

    def renew_lock(body: Mapping[str, Any]) -> Response:
        ends = queue.renew(array(body, "lock-tokens", uuid.UUID))
        return Response(OK, "OK", body={"expirations": timestamps(ends)})

    def peek(body: Mapping[str, Any]) -> Response:
        start, count = field(body, "from-sequence-number", int), field(body, "message-count", int)
        messages = queue.peek(start, count, optional(body, "session-id", str))
        if not messages:
            return Response(NO_CONTENT, "No messages", ServiceBusCondition.MESSAGE_NOT_FOUND)
        return Response(OK, "OK", body={"messages": [{"message": write_message(message)} for message in messages]})

    def receive_by_sequence_number(body: Mapping[str, Any]) -> Response:
        lock = field(body, "receiver-settle-mode", int) != RECEIVE_AND_DELETE
        numbers = array(body, "sequence-numbers", int)
        messages = queue.receive_deferred(numbers, lock=lock, session_id=_session(queue, body))
        return Response(OK, "OK", body={"messages": [_deferred_entry(message) for message in messages]})

    def update_disposition(body: Mapping[str, Any]) -> Response:
        tokens, outcome = array(body, "lock-tokens", uuid.UUID), _outcome(body)
        session_id = _session(queue, body)
        if queue.sessions is not None and session_id is not None:
            queue.sessions.require_held(session_id)
        queue.require_locked(tokens)
        for token in tokens:
            settle(queue, token, outcome)
        return Response(OK, "OK")

    return {
        "renew-lock": renew_lock,
        "peek-message": peek,
        "receive-by-sequence-number": receive_by_sequence_number,
        "update-disposition": update_disposition,
    }


def _session(queue: Queue, body: Mapping[str, Any]) -> str | None:
    """The session of a request, which must name one where there are any, and none elsewhere."""
    if queue.settings.requires_session:
        return field(body, "session-id", str)
    if body.get("session-id") is not None:
        raise AmqpError(Condition.NOT_ALLOWED, f"'{queue.settings.name}' does not require sessions.")
    return None


def _deferred_entry(message: StoredMessage) -> dict[str, object]:
    token = {} if message.lock_token is None else {"lock-token": message.lock_token}
    return token | {"message": write_message(message)}


def _outcome(body: Mapping[str, Any]) -> Outcome:
    """What a disposition status means, told as the outcome that a receiver's link would send."""
    changes = optional(body, "properties-to-modify", dict) or {}
    match field(body, "disposition-status", str):
        case "completed":
            return Accepted()
        case "abandoned":
            return Modified(delivery_failed=True, message_annotations=changes)
        case "defered":  # so spelled by the service
            return Modified(undeliverable_here=True, message_annotations=changes)
        case "suspended":
            details = {
                REASON_PROPERTY: body.get("deadletter-reason"),
                DESCRIPTION_PROPERTY: body.get("deadletter-description"),
            }
            return Rejected(ErrorInfo(ServiceBusCondition.DEAD_LETTER, info=details | changes))
        case status:
            raise InvalidRequest(f"The disposition status {status!r} is not supported.")
