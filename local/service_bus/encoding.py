"""Between messages on the wire and messages in a queue.

Source of names and limits: Microsoft, "AMQP 1.0 in Azure Service Bus and Event Hubs protocol guide", "Service Bus
quotas".
"""

import uuid
from contextlib import suppress
from dataclasses import replace
from typing import Any

from ..amqp import BATCH_MESSAGE_FORMAT, AmqpError, Condition, Message, Section, batch_entries, encode_section
from ..amqp.values import Int, Symbol, Timestamp, UInt, text
from ..broker import InvalidRequest, MicrosoftCondition
from .stored import MessageState, StoredMessage, Submission

# The Standard tier's limit for a message, and for a batch of them, in bytes.
MAX_MESSAGE_SIZE = 256 * 1024
# A delivered message also has the broker's annotations, and up to 64 KB of properties that settlements have set.
MAX_DELIVERY_SIZE = MAX_MESSAGE_SIZE + 68 * 1024
MAX_MESSAGE_ID_LENGTH = 128  # characters
MAX_BATCH_COUNT = 4500  # messages in one transfer
MAX_SESSION_ID_LENGTH = MAX_PARTITION_KEY_LENGTH = 128  # characters
MESSAGE_ID_FIELD, SESSION_ID_FIELD = 0, 10  # of the properties section: message-id and group-id
EXPIRY_FIELD, CREATION_FIELD = 8, 9
MAX_HEADER_TTL = 2**32 - 1  # milliseconds; .NET derives a longer time to live from the two fields above
MAX_EXPIRY = 253_402_300_799_999  # the end of the year 9999

SCHEDULED_TIME = Symbol("x-opt-scheduled-enqueue-time")
PARTITION_KEY = Symbol("x-opt-partition-key")
SEQUENCE_NUMBER = Symbol("x-opt-sequence-number")
TOPIC_SEQUENCE_NUMBER = Symbol("x-opt-enqueue-sequence-number")  # of the message that this is a copy of
ENQUEUED_TIME = Symbol("x-opt-enqueued-time")
LOCKED_UNTIL = Symbol("x-opt-locked-until")
MESSAGE_STATE = Symbol("x-opt-message-state")
LOCK_TOKEN = Symbol("x-opt-lock-token")  # among the delivery annotations


def read_transfer(encoded: bytes, message_format: int) -> list[Submission]:
    """The message, or all messages of a batch. Raises an AmqpError when any of them is not acceptable."""
    if message_format != BATCH_MESSAGE_FORMAT:
        return [read_message(encoded)]
    entries = batch_entries(encoded)
    if len(entries) > MAX_BATCH_COUNT:
        raise InvalidRequest(f"A batch of {len(entries)} messages exceeds the limit of {MAX_BATCH_COUNT}.")
    return [read_message(entry) for entry in entries]


def read_message(encoded: bytes) -> Submission:
    """One message. Raises an AmqpError when it is not acceptable."""
    if len(encoded) > MAX_MESSAGE_SIZE:
        reason = f"A message of {len(encoded)} bytes exceeds the limit of {MAX_MESSAGE_SIZE} bytes."
        raise InvalidRequest(reason, Condition.MESSAGE_SIZE_EXCEEDED)
    content = Message.parse(encoded)
    content.encoded_application_properties()  # refuses a message to which no dead-letter reason could be added
    properties = content.properties_list()
    message_id = properties[MESSAGE_ID_FIELD] if properties else None
    if message_id is None:
        # The service gives such a message an identity of its own; SDKs rely on there being one.
        message_id = uuid.uuid4().hex
        content = replace(content, properties=encode_section(Section.PROPERTIES, [message_id, *properties[1:]]))
    session_id = properties[SESSION_ID_FIELD] if len(properties) > SESSION_ID_FIELD else None
    session_id = _text(session_id, "SessionId", MAX_SESSION_ID_LENGTH)
    partition_key = _text(content.annotations.get(PARTITION_KEY), "PartitionKey", MAX_PARTITION_KEY_LENGTH)
    if partition_key is not None:  # it may have come as binary, and .NET casts it to a string
        content = replace(content, annotations=content.annotations | {PARTITION_KEY: partition_key})
    if None not in (session_id, partition_key) and session_id != partition_key:
        reason = f"PartitionKey '{partition_key}' and SessionId '{session_id}' of a message must be the same."
        raise AmqpError(Condition.NOT_ALLOWED, reason)
    time_to_live = _milliseconds(content.header.ttl_ms, "ttl")
    if time_to_live == MAX_HEADER_TTL:
        time_to_live = max(time_to_live, _stated_lifetime(properties) or 0)
    return Submission(
        content,
        str(_text(text(message_id), "MessageId", MAX_MESSAGE_ID_LENGTH)),
        time_to_live,
        _milliseconds(content.annotations.get(SCHEDULED_TIME), SCHEDULED_TIME),
        session_id,
        partition_key if session_id is None else session_id,
    )


def write_message(message: StoredMessage) -> bytes:
    """A message as a receiver sees it."""
    content = message.content.with_application_properties(message.changes) if message.changes else message.content
    return replace(
        content,
        header=replace(
            content.header,
            ttl_ms=None if message.time_to_live_ms is None else UInt(min(message.time_to_live_ms, MAX_HEADER_TTL)),
            delivery_count=UInt(message.delivery_count),
        ),
        delivery_annotations=_delivery_annotations(message),
        annotations=_annotations(message),
        properties=_properties(message),
    ).encode()


def _delivery_annotations(message: StoredMessage) -> dict[Any, Any]:
    """The sender's own are passed on; where there are none, clients find an empty map."""
    annotations = dict(message.content.delivery_annotations or {})
    annotations.pop(LOCK_TOKEN, None)
    return annotations if message.lock_token is None else annotations | {LOCK_TOKEN: message.lock_token}


def _annotations(message: StoredMessage) -> dict[Any, Any]:
    """The sender's, and what the broker says: never the sender in its name."""
    said = {
        SEQUENCE_NUMBER: message.sequence_number,
        TOPIC_SEQUENCE_NUMBER: message.topic_sequence_number,
        ENQUEUED_TIME: Timestamp(message.enqueued_at_ms),
        LOCKED_UNTIL: None,
        # An active message goes without a word of it.
        MESSAGE_STATE: None if message.state is MessageState.ACTIVE else Int(message.state),
    }
    if message.lock_token is not None and message.locked_until_ms is not None:
        said[LOCKED_UNTIL] = Timestamp(message.locked_until_ms)
    sent = {name: value for name, value in message.content.annotations.items() if name not in said}
    return sent | {name: value for name, value in said.items() if value is not None}


def _text(value: object, name: str, longest: int) -> str | None:
    if isinstance(value, bytes):
        # The Python SDK gives a message it has received, when it sends it again, with binary where text was.
        with suppress(UnicodeDecodeError):  # refused like anything else that is no text
            value = value.decode()
    if value is not None and not isinstance(value, str):
        raise InvalidRequest(f"{name} must be a string.")
    if value is not None and len(value) > longest:
        reason = f"{name} has {len(value)} characters; {longest} are allowed."
        raise InvalidRequest(reason, MicrosoftCondition.ARGUMENT_OUT_OF_RANGE)
    return value


def _milliseconds(value: object, name: str) -> int | None:
    if value is not None and not isinstance(value, int):
        raise InvalidRequest(f"{name} must be a number of milliseconds.")
    return None if value is None else int(value)


def _properties(message: StoredMessage) -> bytes:
    """Return the sender's properties section, corrected if .NET would derive the wrong time to live from it."""
    lifetime = message.time_to_live_ms
    if lifetime is None:
        return message.content.properties
    fields = message.content.properties_list()
    fields += [None] * (CREATION_FIELD + 1 - len(fields))
    if _stated_lifetime(fields) == lifetime or (fields[EXPIRY_FIELD] is None and lifetime <= MAX_HEADER_TTL):
        return message.content.properties
    fields[CREATION_FIELD] = Timestamp(message.enqueued_at_ms)
    fields[EXPIRY_FIELD] = Timestamp(min(message.enqueued_at_ms + lifetime, MAX_EXPIRY))
    return encode_section(Section.PROPERTIES, fields)


def _stated_lifetime(fields: list[Any]) -> int | None:
    match fields[EXPIRY_FIELD : CREATION_FIELD + 1]:
        case [int(expiry), int(creation)]:
            return expiry - creation
    return None
