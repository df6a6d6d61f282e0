"""Builds the log records for the outbox and for the relay, which sends committed outbox messages to the broker.

docs/reference/telemetry.md lists the fields of each record.
"""

import logging

from ..idempotency import (
    OutboxParked,
    OutboxSent,
    OutboxStaged,
    OutboxWaiting,
    RelayRetrying,
    SendRefusal,
    TransientFailure,
)
from .bounded import Fields, bounded_id, bounded_text, quoted
from .ends import cause_of, explaining, text_of

type OutboxEvent = OutboxStaged | OutboxSent | OutboxParked | OutboxWaiting | RelayRetrying

_NEXT_STEP = {
    SendRefusal.TOO_LARGE: "Publish a smaller message, or a reference to the content.",
    SendRefusal.UNSENDABLE: "Fix the code that publishes it.",
    SendRefusal.NO_SUCH_DESTINATION: (
        "Create the destination, for example with `azd provision --no-state`, or declare it in the app."
    ),
    SendRefusal.NOT_ALLOWED: "Grant the app's identity the Data Sender role on the destination.",
    SendRefusal.REFUSED: "Fix the cause that the broker reports.",
}
"""The operator's next step for each reason that a broker can reject a message."""
_SEND_AGAIN = "Then resend it with the `outbox` command (docs/outbox.md)."
_RETRIED_AUTOMATICALLY = (
    "It is retried every minute. Later messages from its partition to this destination wait for it."
)


def level(event: OutboxEvent) -> int:
    """Return the log level. ERROR is used for failures that a retry cannot fix."""
    match event:
        case OutboxStaged() | OutboxSent():
            return logging.DEBUG  # DEBUG is enough, because the receiving consumer logs the message too.
        case OutboxParked():
            return logging.ERROR
        case OutboxWaiting():
            return logging.WARNING if event.oldest else logging.DEBUG
        case RelayRetrying():
            return logging.WARNING if _may_be_temporary(event) else logging.ERROR


def sentence(event: OutboxEvent) -> str:
    """Return the log message. For a failure, it includes the operator's next step."""
    match event:
        case OutboxStaged():
            return f"{event.consumer}: published {_quoted_id(event.message_id)} to {_quoted_id(event.destination)}"
        case OutboxSent():
            again = " again" if event.again else ""
            what = f"sent {_quoted_id(event.message_id)}{again} to {_quoted_id(event.destination)}"
            return f"{event.container}: {what}, {event.seconds:.2f} s after it was published"
        case OutboxParked():
            what = f"{_quoted_id(event.destination)} permanently rejected {_quoted_id(event.document)}"
            why = f"{event.reason}, {quoted(bounded_text(event.description))}"
            next = _RETRIED_AUTOMATICALLY if event.key_waits else _SEND_AGAIN
            return f"{event.container}: {what}: {why}. {_NEXT_STEP[event.reason]} {next}"
        case OutboxWaiting(oldest=0.0):
            return f"{event.container}: no outgoing message is overdue"
        case OutboxWaiting():
            what = f"a message has waited {event.oldest:.0f} s to be sent"
            advice = "Run `outbox list`, and see the RelayRetrying and OutboxParked logs for the cause."
            return f"{event.container}: {what}. {advice}"
        case RelayRetrying():
            where = f"for {_quoted_id(event.destination)}" if event.destination else "to be read or marked"
            what = f"{event.waiting} messages {where} will be retried: {quoted(bounded_text(_error(event)))}"
            return f"{event.container}: {what}. {_advice(event)}"


def fields(event: OutboxEvent) -> Fields:
    match event:
        case OutboxStaged():
            return {
                "consumer": event.consumer,
                "key": event.key,
                "destination": bounded_id(event.destination),
                "outboxId": event.message_id,
            }
        case OutboxSent():
            return {
                "container": event.container,
                "key": bounded_id(event.key),
                "destination": bounded_id(event.destination),
                "outboxId": bounded_id(event.message_id),
                "sentBy": event.by,
                "again": event.again or None,
                "seconds": round(event.seconds, 4),
            }
        case OutboxParked():
            return {
                "container": event.container,
                "key": bounded_id(event.key),
                "destination": bounded_id(event.destination),
                "document": bounded_id(event.document),
                "refusal": event.reason.value,
                "description": bounded_text(event.description),
            }
        case OutboxWaiting():
            return {"container": event.container, "oldest": round(event.oldest, 4)}
        case RelayRetrying():
            return {
                "container": event.container,
                "destination": bounded_id(event.destination),
                "waiting": event.waiting,
                "cause": cause_of(event),
                "refusal": event.refusal.value if event.refusal else None,
                **explaining("error", _error(event)),
            }


def _may_be_temporary(event: RelayRetrying) -> bool:
    return isinstance(event.cause, TransientFailure) or event.refusal is not None


def _advice(event: RelayRetrying) -> str:
    if event.refusal:
        return f"{_NEXT_STEP[event.refusal]} If the error persists, the messages are parked."
    if _may_be_temporary(event):
        return "Nothing is lost. No action is needed unless the error persists."
    return "This is a bug: fix it and redeploy. Nothing is lost."


def _error(event: RelayRetrying) -> str:
    """Describe the cause of a retry.

    The exception's text is included only if the broker refused the message or the failure is transient. The text of
    other exceptions may contain data from the message body, which must not be logged.
    """
    return str(event.cause) if event.refusal else text_of(event.cause)


def _quoted_id(text: str) -> str:
    """Truncate and quote a value from an outbox document, which another program may have written."""
    return quoted(bounded_id(text))
