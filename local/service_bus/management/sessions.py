"""Operations on sessions, of a queue or subscription that requires them."""

from collections.abc import Mapping
from typing import Any

from ...amqp.values import Int, Timestamp, strings
from ...broker import Clock, Response
from ..faults import ServiceBusCondition
from ..queue import Queue
from ..sessions import Sessions
from .fields import NO_CONTENT, OK, Operation, field, optional, page

ANY_TIME = 253_402_300_800_000  # the year 10000 as the last time a state was set: sessions with messages too


def session_operations(queue: Queue, clock: Clock) -> dict[str, Operation]:
    """What holders of a session ask for, and who wants to know which sessions there are."""
    if queue.sessions is None:
        return {}

    def renew(body: Mapping[str, Any]) -> Response:
        end = _sessions(queue).renew(field(body, "session-id", str))
        return Response(OK, "OK", body={"expiration": Timestamp(end)})

    def get_state(body: Mapping[str, Any]) -> Response:
        return Response(OK, "OK", body={"session-state": _sessions(queue).state(field(body, "session-id", str))})

    def set_state(body: Mapping[str, Any]) -> Response:
        state = optional(body, "session-state", bytes)
        _sessions(queue).set_state(field(body, "session-id", str), state, clock.now_ms())
        return Response(OK, "OK")

    def list_sessions(body: Mapping[str, Any]) -> Response:
        since = field(body, "last-updated-time", int)
        sessions = _sessions(queue)
        names = page(sessions.names() if since >= ANY_TIME else sessions.updated_after(since), body)
        if not names:
            return Response(NO_CONTENT, "No sessions", ServiceBusCondition.SESSION_NOT_FOUND)
        return Response(OK, "OK", body={"skip": Int(field(body, "skip", int)), "sessions-ids": strings(names)})

    return {
        "renew-session-lock": renew,
        "get-session-state": get_state,
        "set-session-state": set_state,
        "get-message-sessions": list_sessions,
    }


def _sessions(queue: Queue) -> Sessions:
    sessions = queue.sessions
    assert sessions is not None  # noqa: S101 - a queue keeps what it was created with
    return sessions
