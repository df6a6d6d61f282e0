"""JSON lines: one message a line, as whoever exports a queue, a table or an old system writes them.

{"messageId": "1001/placed", "body": {"orderId": "1001", …}}
"""

import json
from collections.abc import Iterator
from dataclasses import dataclass
from types import MappingProxyType
from typing import BinaryIO

from pydantic import AwareDatetime, Base64Bytes, BaseModel, ConfigDict, ValidationError
from pydantic.alias_generators import to_camel

from ...idempotency import Delivery
from ...transports.cloud_events import deliveries_in
from ...transports.json_slices import taken_apart
from .records import Damaged, Record, Unreadable

SUFFIX = ".jsonl"
_LONGEST_LINE = 128 * 1024 * 1024
"""Bytes: more than the largest message of any broker, written in base64."""


class Line(BaseModel):
    """What a line may say beside its `body`, which is JSON and keeps its exact text."""

    model_config = ConfigDict(frozen=True, extra="forbid", alias_generator=to_camel)

    message_id: str | None = None
    """The producer's id."""
    body_base64: Base64Bytes | None = None
    """The body of a message that is no JSON."""
    properties: dict[str, str | int | float | bool | None] = {}
    """Application properties."""
    content_type: str | None = None
    """Media type of the body."""
    subject: str | None = None
    """What the message is about."""
    partition_key: str | None = None
    """What the producer made the broker keep together."""
    session_id: str | None = None
    """The session that it belonged to."""
    correlation_id: str | None = None
    """For logs."""
    enqueued_at: AwareDatetime | None = None
    """When the broker accepted it: tells whether its marker may be gone."""


@dataclass(frozen=True, slots=True)
class LineReader:
    """Reads messages as they came from one place."""

    source: str
    """The queue, topic or hub in which their ids are unique."""
    max_body_bytes: int
    """Larger ones are not looked into."""

    def __call__(self, name: str, file: BinaryIO) -> Iterator[Record]:  # noqa: ARG002 - as `Read`
        """As `Read`. An empty line is nothing."""
        while line := file.readline(_LONGEST_LINE):
            if len(line) == _LONGEST_LINE:
                raise Damaged("A line has no end.")
            if line.strip():
                yield self._record(line)

    def _record(self, line: bytes) -> Record:
        try:
            taken = taken_apart(line.decode("utf-8-sig"))
            (element,) = taken.elements
            if taken.is_array or element.repeated or not element.values:
                raise ValueError("no object")
            body = element.texts.get("body")
            said = Line.model_validate(
                {name: json.loads(text) for name, text in element.texts.items() if name != "body"}
            )
        except ValidationError as error:
            places = ", ".join(sorted({str(fault["loc"][0]) for fault in error.errors(include_input=False)}))
            return Record((), Unreadable(f"Not as a line is written: {places}."))
        except (ValueError, RecursionError):
            return Record((), Unreadable("The line is no JSON object with unique names."))
        if (body is None) == (said.body_base64 is None):
            return Record((), Unreadable("A line has a body or a bodyBase64, and not both."))
        carrier = Delivery(
            source=self.source,
            message_id=said.message_id,
            body=body.encode() if body is not None else said.body_base64 or b"",
            attempt=2,  # it was delivered before, or should have been: so its marker is looked for first
            properties=MappingProxyType(said.properties),
            content_type=said.content_type,
            subject=said.subject,
            partition_key=said.partition_key,
            session_id=said.session_id,
            correlation_id=said.correlation_id,
            enqueued_at=said.enqueued_at,
        )
        return Record(deliveries_in(carrier, self.max_body_bytes))
