"""How an outbox message is stored until it is sent, and after.

The change feed rewrites what looks like a date, and long decimals, on their way to the function (docs/outbox.md).
So all that is sent stands in one opaque text.
"""

import base64
import hashlib
import itertools
import json
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from typing import Any

from ..documents.ids import OUTBOX_PREFIX
from ..errors import SendRefusal
from ..identity.delivery import Property
from ..partition_key import PartitionKey
from ..store import Body, Operation, Upsert
from .messages import CAUSATION_ID, TRACE_PARENTS, OutboxMessage
from .origin import Origin

_TYPE = "outbox"
UNSENT = "unsent"
"""When it was staged, in seconds since 1970, UTC: there only until it is sent or parked, so that its index is small."""
_ID_VERSION = "outbox 1"
_HEAD_VERSION = 2
"""Of the header in `message`. Version 1 has no `version`, `replyTo` or `timeToLive`."""
_CHOSEN_ID = "outboxMessageId"
"""The message id, if the handler chose it. Otherwise it is the end of the document's id."""
_LONGEST_DESCRIPTION = 300
"""Characters of a refusal's description that are stored: a message that filled its commit has room for them, since the
marker that was beside it is not written again."""
_ALIASES = {"key": "outboxKey", "destination": "outboxDestination"}
"""Where a field is stored if the container's partition key has its name."""
_BYTES = "base64"
"""Bytes among the properties, told from text: {"base64": "…"}."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Outgoing:
    """An outbox message as it is sent to the broker."""

    message_id: str
    """The same on every send."""
    body: bytes = field(repr=False)
    """The payload."""
    subject: str | None
    """As published."""
    content_type: str | None
    """As published."""
    properties: Mapping[str, Property] = field(repr=False)
    """The published properties, plus causation id and trace context."""
    session_id: str | None
    """As published."""
    partition_key: str | None
    """As published."""
    correlation_id: str | None
    """The incoming message's correlation id."""
    due: datetime | None
    """The scheduled enqueue time, if any."""
    reply_to: str | None = None
    """As published."""
    time_to_live: timedelta | None = None
    """As published."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Unsent:
    """An outbox document that has not been sent."""

    id: str
    """The document id."""
    partition: str
    """The partition key value."""
    etag: str
    """The ETag that was read."""
    destination: str
    """The queue, topic or event hub."""
    sequence: int
    """The position within its commit."""
    key: str
    """Digest of the key of the message that caused it."""
    staged_at: datetime
    """When it was staged, UTC."""
    message: Outgoing | None
    """The message; None if it cannot be decoded."""
    refused: bool
    """Whether it was permanently refused and blocks later messages of its partition."""
    _text: object = field(repr=False)
    _aliased: tuple[str, ...] = field(default=(), repr=False)

    @classmethod
    def read(cls, body: Mapping[str, Any], *, partition: str, etag: str) -> "Unsent | None":
        """Parse an unsent outbox document; return None for any other document.

        `partition` is used only if the document does not record one.
        """
        id, since, text = body.get("id"), body.get(UNSENT), body.get("message")
        if body.get("type") != _TYPE or not isinstance(id, str) or not id.startswith(OUTBOX_PREFIX):
            return None
        if isinstance(since, bool) or not isinstance(since, int | float):
            return None
        try:
            staged_at = datetime.fromtimestamp(since, UTC)
        except (ValueError, OverflowError, OSError):
            return None
        own_partition, message = _opened(text)
        sequence = body.get("sequence")
        return cls(
            id=id,
            partition=own_partition or partition,
            etag=etag,
            destination=str(field_of(body, "destination")),
            sequence=sequence if isinstance(sequence, int) else 0,
            key=str(field_of(body, "key")),
            staged_at=staged_at,
            message=message,
            refused="refused" in body,
            _text=text,
            _aliased=tuple(name for name, alias in _ALIASES.items() if alias in body),
        )

    def sent(self, at: datetime) -> dict[str, Any]:
        """The record to store after sending, without the body."""
        return {**self._known(), "sentAt": at.isoformat()}

    def parked(self, at: datetime, reason: SendRefusal, why: str) -> dict[str, Any]:
        """The record to store after a permanent refusal. Restoring `unsent` sends it again."""
        return {**self._known(), "message": self._text, "parked": _judgement(at, reason, why)}

    def first_in_line(self, at: datetime, reason: SendRefusal, why: str) -> dict[str, Any]:
        """Like `parked`, but the message stays unsent and blocks later ones."""
        unsent = {UNSENT: self.staged_at.timestamp(), "message": self._text}
        return {**self._known(), **unsent, "refused": _judgement(at, reason, why)}

    def _known(self) -> dict[str, Any]:
        known = {
            "id": self.id,
            "type": _TYPE,
            "destination": self.destination,
            "sequence": self.sequence,
            "key": self.key,
            "stagedAt": self.staged_at.isoformat(),
        }
        if self.message and OUTBOX_PREFIX + self.message.message_id != self.id:
            known[_CHOSEN_ID] = self.message.message_id
        return _avoiding(self._aliased, known)


def field_of(body: Body, name: str) -> Any:
    """A field of an outbox document, whatever the container's partition key is called."""
    return body.get(_ALIASES.get(name, name), body.get(name))


def message_id_of(body: Body) -> str:
    """The id under which an outbox document's message is, or was, sent."""
    _, message = _opened(body.get("message"))
    return message.message_id if message else str(body.get(_CHOSEN_ID) or body["id"].removeprefix(OUTBOX_PREFIX))


def _avoiding(taken: Collection[str], body: Body) -> dict[str, Any]:
    return {_ALIASES.get(name, name) if name in taken else name: value for name, value in body.items()}


def ready_to_commit(operations: Sequence[Operation], now: datetime, partition_property: str) -> list[Operation]:
    """Give a commit's outbox documents its time and their position in it, which together order them for sending.

    Fields that have the name of the partition key are renamed.
    """
    sequence = itertools.count()
    taken = [level.names[0] for level in PartitionKey.parse(partition_property).levels]
    return [
        replace(each, body=_avoiding(taken, {**each.body, "sequence": next(sequence)}) | {UNSENT: now.timestamp()})
        if isinstance(each, Upsert) and each.id.startswith(OUTBOX_PREFIX)
        else each
        for each in operations
    ]


def unsent_in(partition: str, operations: Sequence[Operation], etags: Sequence[str]) -> list[Unsent]:
    """The outgoing messages that a commit wrote."""
    return [
        entry
        for each, etag in zip(operations, etags, strict=True)
        if isinstance(each, Upsert) and (entry := Unsent.read(each.body, partition=partition, etag=etag))
    ]


def message_id(origin: Origin, message: OutboxMessage, place: int) -> str:
    """40 hexadecimal digits, the same whenever this message causes that one, and no other's."""
    named = ["place", str(place)] if message.name is None else ["name", message.name]
    return hashlib.sha256(json.dumps([_ID_VERSION, origin.partition, origin.key.digest, *named]).encode()).hexdigest()[
        :40
    ]


def unsent_document(origin: Origin, message: OutboxMessage, id: str, *, sequence: int) -> dict[str, Any]:
    """What is staged. `id`: of the message. `sequence`: its place among all that share the commit."""
    trace = dict.fromkeys(TRACE_PARENTS, origin.traceparent) if origin.traceparent else {}
    properties: Mapping[str, Property] = {**message.properties, **trace, CAUSATION_ID: origin.key.digest}
    head = {
        "version": _HEAD_VERSION,
        "partition": origin.partition,
        "id": message.message_id or id,
        "replyTo": message.reply_to,
        "timeToLive": message.time_to_live.total_seconds() if message.time_to_live else None,
        "subject": message.subject,
        "contentType": message.content_type,
        "properties": {name: _to_json(value) for name, value in properties.items()},
        "sessionId": message.session_id,
        "partitionKey": message.partition_key,
        "correlationId": origin.correlation_id,
        "due": (origin.at + message.delay).timestamp() if message.delay else None,
    }
    return {
        "id": OUTBOX_PREFIX + id,
        "type": _TYPE,
        "destination": message.destination,
        "sequence": sequence,
        "key": origin.key.digest,
        UNSENT: round(origin.at.timestamp(), 3),
        "message": base64.b64encode(json.dumps(head).encode() + b"\n" + message.body).decode(),
    }


def _judgement(at: datetime, reason: SendRefusal, why: str) -> dict[str, str]:
    return {"reason": reason.value, "description": why[:_LONGEST_DESCRIPTION], "at": at.isoformat()}


def _opened(text: object) -> tuple[str | None, Outgoing | None]:
    """The partition that a message was staged in, as it was before anybody rewrote it, and what to send.

    Nothing of what cannot be read.
    """
    try:
        line, _, payload = base64.b64decode(str(text), validate=True).partition(b"\n")
        head = json.loads(line)
        due = head["due"]
        return head["partition"], Outgoing(
            message_id=head["id"],
            body=payload,
            subject=head["subject"],
            content_type=head["contentType"],
            properties={name: _from_json(value) for name, value in head["properties"].items()},
            session_id=head["sessionId"],
            partition_key=head["partitionKey"],
            correlation_id=head["correlationId"],
            due=None if due is None else datetime.fromtimestamp(due, UTC),
            reply_to=head.get("replyTo"),
            time_to_live=timedelta(seconds=head["timeToLive"]) if head.get("timeToLive") else None,
        )
    except (ValueError, KeyError, TypeError, AttributeError, OverflowError, OSError, RecursionError):
        return None, None


def _to_json(value: Property) -> object:
    return {_BYTES: base64.b64encode(value).decode()} if isinstance(value, bytes) else value


def _from_json(value: Any) -> Property:
    return base64.b64decode(value[_BYTES]) if isinstance(value, dict) else value
