"""Defines the messages and requests that a test sends to an app, and the results that it gets back."""

import json
from collections.abc import Mapping
from dataclasses import KW_ONLY, dataclass, field, replace
from datetime import datetime
from typing import Any

from ..idempotency import Outgoing, Property, Reason
from ..idempotency.config.effects import step_id
from ..idempotency.database.serialization import to_json

_BATCH = "application/cloudevents-batch+json"


@dataclass(frozen=True, slots=True)
class Message:
    """A Service Bus message or an Event Hubs event."""

    source: str
    """The name of the queue, topic or event hub.

    To reach only one consumer, pass `topic/subscription`, `hub/group` or the consumer's name.
    """
    body: object
    """`bytes` and `str` are sent as they are; a dict, list, dataclass or pydantic model is sent as JSON."""
    _: KW_ONLY
    message_id: str | None = None
    """The message id, which is generated if None. An empty string sends the message without an id."""
    subject: str | None = None
    """The subject (label), which subscriptions and `subject=` select by."""
    session_id: str | None = None
    """The session id, for a queue or subscription with sessions."""
    partition_key: str | None = None
    """The broker's partition key."""
    correlation_id: str | None = None
    """The id that links the messages of one conversation."""
    content_type: str | None = None
    """The media type of the body."""
    properties: Mapping[str, Property] = field(default_factory=dict)
    """The application properties."""
    system_properties: Mapping[str, Property] = field(default_factory=dict)
    """The system properties of an Event Hubs event, such as `iothub-connection-device-id`."""


@dataclass(frozen=True, slots=True)
class Request:
    """An HTTP request to a route that is declared with `on_http`, `on_webhook` or `app.resource`.

    `Harness` also reaches a function with `@app.route`.
    """

    method: str
    """The HTTP method, such as `POST`."""
    path: str
    """The URL path, with or without the `/api/` prefix. It may include a query string."""
    body: object = b""
    """`bytes` and `str` are sent as they are; a dict, list, dataclass or pydantic model is sent as JSON."""
    _: KW_ONLY
    idempotency_key: str | None = None
    """The `Idempotency-Key` header, which is generated if None. An empty string omits the header."""
    headers: Mapping[str, str] = field(default_factory=dict)
    """The other request headers."""


@dataclass(frozen=True, slots=True)
class Tick:
    """One run of a timer."""

    name: str
    """The `name` given to `on_timer`."""
    due: datetime | None = None
    """The time at which the timer fires. The simulated clock is moved forward to it.

    It defaults to the latest scheduled time, or to now for a timer with `due=`.
    """

    def __post_init__(self) -> None:
        if self.due and self.due.utcoffset() is None:
            raise ValueError("The due time of a timer needs a time zone. Pass tzinfo=UTC.")


@dataclass(frozen=True, slots=True)
class UnfinishedStep:
    """A scheduled time that a timer has not finished in one partition."""

    timer: str
    """The `name` given to `on_timer`."""
    due: datetime
    """The scheduled time."""
    step: str
    """The partition, or an empty string if the timer has no `for_each=`."""
    state: str
    """`failing` if it is retried, or else `rejected` or `held`. A failing or held step delays its partition."""
    cause: str
    """The reason for a rejection, or the exception's class."""


type Input = Message | Request | Tick


@dataclass(frozen=True, slots=True)
class Response:
    """An HTTP response. Header names are case-insensitive."""

    status_code: int
    """The HTTP status, such as 201."""
    headers: Mapping[str, str]
    """The response headers."""
    body: bytes
    """The body as it is sent to the client."""

    def json(self) -> Any:
        """Parse the body as JSON."""
        return json.loads(self.body)


@dataclass(frozen=True, slots=True, kw_only=True)
class PublishedMessage(Outgoing):
    """A message that a handler committed to the outbox."""

    destination: str
    """The name of the queue, topic or event hub."""

    def json(self) -> Any:
        """Parse the body as JSON."""
        return json.loads(self.body)

    def as_input(self) -> Message:
        """Return this message as a subscriber receives it."""
        return Message(
            self.destination,
            self.body,
            message_id=self.message_id,
            subject=self.subject,
            session_id=self.session_id,
            partition_key=self.partition_key,
            correlation_id=self.correlation_id,
            content_type=self.content_type,
            properties=self.properties,
        )


@dataclass(frozen=True, slots=True)
class RejectedMessage:
    """A message that was dead-lettered or parked (saved for an operator), or a request refused with an HTTP error."""

    consumer: str
    """The name of the consumer that rejected the message."""
    message_id: str | None
    """The id that the producer set, if any."""
    reason: Reason
    """The reason code, which equals a string such as `"Refused"`."""
    description: str
    """The cause, as an operator would read it."""
    body: bytes = field(repr=False)
    """The body as it arrived."""


@dataclass(frozen=True, slots=True)
class EffectCall:
    """An external call that a handler made through `work.effect`."""

    name: str
    """The effect's name."""
    key: str | int | None
    """The `key` that the handler passed to `work.effect`."""
    idempotency_key: str
    """The key that the provider receives."""
    message: Any
    """The parsed message that the handler was processing when it made the call."""
    args: tuple[Any, ...] = ()
    """If the handler passed a `functools.partial` to `work.effect`, its bound positional arguments."""
    kwargs: Mapping[str, Any] = field(default_factory=dict)
    """The bound keyword arguments of that `functools.partial`."""
    request: Any = None
    """The `request` that the handler passed to `work.effect`."""

    @property
    def step(self) -> str:
        """A label for the external call: its `name`, followed by its `key` in brackets if it has one."""
        return step_id(self.name, self.key)


def unbatched(sent: Input) -> list[Input]:
    """Split a batch of CloudEvents into one input per event. Any other input is returned as a list of one."""
    if isinstance(sent, Tick) or not isinstance(sent.body, list) or encode(sent.body)[1] != _BATCH:
        return [sent]
    return [replace(sent, body=[event]) for event in sent.body]


def encode(body: object) -> tuple[bytes, str | None]:
    """Return the body as bytes, with the content type that a producer would declare for it."""
    if isinstance(body, bytes | str):
        return body.encode() if isinstance(body, str) else body, None
    value = to_json(body)
    match value:
        case {"specversion": _}:
            content_type = "application/cloudevents+json"
        case [{"specversion": _}, *_]:
            content_type = _BATCH
        case _:
            content_type = "application/json"
    return json.dumps(value, ensure_ascii=False).encode(errors="backslashreplace"), content_type
