"""What Service Bus answers when it refuses. Source: Microsoft, "AMQP 1.0 in Azure Service Bus: error conditions"."""

from enum import StrEnum

from ..amqp import AmqpError, Condition


class ServiceBusCondition(StrEnum):
    """Error conditions that Service Bus alone has."""

    DEAD_LETTER = "com.microsoft:dead-letter"
    ENTITY_ALREADY_EXISTS = "com.microsoft:entity-already-exists"
    MESSAGE_LOCK_LOST = "com.microsoft:message-lock-lost"
    MESSAGE_NOT_FOUND = "com.microsoft:message-not-found"
    SESSION_CANNOT_BE_LOCKED = "com.microsoft:session-cannot-be-locked"
    SESSION_LOCK_LOST = "com.microsoft:session-lock-lost"
    SESSION_NOT_FOUND = "com.microsoft:session-not-found"
    TIMEOUT = "com.microsoft:timeout"


class LockLost(AmqpError):
    """The message is not locked by this token: the lock expired, or the message is settled."""

    def __init__(self) -> None:
        text = "The lock supplied is invalid. Either the lock expired, or the message has already been removed "
        text += "from the queue, or was received by a different receiver instance."
        super().__init__(ServiceBusCondition.MESSAGE_LOCK_LOST, text)


class SessionLockLost(AmqpError):
    """Nobody holds the session any more, or whoever asks does not."""

    def __init__(self) -> None:
        text = "The session lock has expired on the MessageSession. Accept a new MessageSession."
        super().__init__(ServiceBusCondition.SESSION_LOCK_LOST, text)


class SessionCannotBeLocked(AmqpError):
    """Another receiver holds the session."""

    def __init__(self, session_id: str) -> None:
        text = f"The requested session '{session_id}' cannot be accepted. It may be locked by another receiver."
        super().__init__(ServiceBusCondition.SESSION_CANNOT_BE_LOCKED, text)


class NoSessionAvailable(AmqpError):
    """No session became available in the time that the client gave."""

    def __init__(self) -> None:
        text = "The operation did not complete within the allotted time. No session was available."
        super().__init__(ServiceBusCondition.TIMEOUT, text)


class SessionRequired(AmqpError):
    """A message without session id, where each must have one."""

    def __init__(self) -> None:
        text = "The SessionId was not set on a message, and it cannot be sent to the entity. Entities that have "
        text += "session support enabled can only receive messages that have the SessionId set to a valid value."
        super().__init__(Condition.NOT_ALLOWED, text)


class MessageNotFound(AmqpError):
    """No message in the wanted state has this sequence number."""

    def __init__(self, sequence_number: int, state: str) -> None:
        text = f"No {state} message with sequence number {sequence_number} exists."
        super().__init__(ServiceBusCondition.MESSAGE_NOT_FOUND, text)
