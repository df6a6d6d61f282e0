"""Compares the documents and published messages of two test runs, and describes the differences."""

import json
from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from ..idempotency import Document
from ..idempotency.documents.filters import matches
from ..idempotency.markers.marker import FIELD
from ..idempotency.outbox.messages import CAUSATION_ID
from .messages import PublishedMessage

_MAX_VALUE_LENGTH = 160
"""A value in a report is truncated to this many characters."""
_MISSING = object()


@dataclass(frozen=True, slots=True)
class Fact:
    """A document or published message in comparable form, without the fields that the test ignores."""

    place: str
    """The container that holds the document, or the destination to which the message was published."""
    canonical: str
    value: Any = field(compare=False)
    subject: str = field(compare=False)
    """How a report refers to this document or message."""

    @classmethod
    def of(cls, place: str, subject: str, value: object, ignore: Collection[str]) -> "Fact":
        value = without(value, ignore)
        return cls(place, json.dumps(value, sort_keys=True, default=repr), value, subject)


type Facts = Counter[Fact]


def document_fact(container: str, partition: str, document: Mapping[str, Any], ignore: Collection[str]) -> Fact:
    name = "A document" if "id" in ignore else f"Document {document['id']!r}"
    return Fact.of(container, f"{name} in {container}/{partition}", document, ignore)


def message_fact(message: PublishedMessage, ignore: Collection[str]) -> Fact:
    """Convert a published message to the form in which test runs are compared.

    Three values that the library sets are left out: the message's id, its scheduled time, and the id of the message
    that caused it.
    """
    try:
        body = message.json()
    except ValueError:
        body = message.body.decode(errors="backslashreplace")
    envelope = {
        "subject": message.subject,
        "session_id": message.session_id,
        "partition_key": message.partition_key,
        "content_type": message.content_type,
        "properties": {name: each for name, each in message.properties.items() if name != CAUSATION_ID},
    }
    value = {"body": body} | {name: each for name, each in envelope.items() if each}
    return Fact.of(message.destination, f"A message published to {message.destination}", value, ignore)


def without(value: object, ignore: Collection[str], path: str = "") -> object:
    """Drop each field whose dotted path ends with one of the ignored names."""
    if not ignore:
        return value
    if isinstance(value, Mapping):
        return {
            name: without(each, ignore, f"{path}.{name}")
            for name, each in value.items()
            if not any(f"{path}.{name}".endswith(f".{ignored}") for ignored in ignore)
        }
    return [without(each, ignore, path) for each in value] if isinstance(value, list) else value


def differences(actual: Facts, expected: Facts) -> list[str]:
    """Return one sentence for each difference between the actual and the expected results."""
    lines, missing = [], list((expected - actual).elements())
    for fact in (actual - expected).elements():
        candidates = {
            each: list(_changes(fact.value, each.value, "")) for each in missing if each.subject == fact.subject
        }
        if candidates:
            closest = min(candidates, key=lambda each: len(candidates[each]))
            missing.remove(closest)
            lines += [f"{fact.subject}: {change}" for change in candidates[closest]]
        else:
            lines.append(f"{fact.subject} is unexpected: {show(fact.value)}")
    return lines + [f"{fact.subject} is missing: {show(fact.value)}" for fact in missing]


def _changes(actual: object, expected: object, path: str) -> Iterator[str]:
    if isinstance(actual, dict) and isinstance(expected, dict):
        for name in actual | expected:
            yield from _changes(actual.get(name, _MISSING), expected.get(name, _MISSING), f"{path}.{name}")
    elif actual != expected or repr(actual) != repr(expected):
        yield f"{path[1:] or 'the value'} is {show(actual)}, expected {show(expected)}"


def show(value: object) -> str:
    """Format a value as one line of JSON, truncated if it is long."""
    text = "absent" if value is _MISSING else json.dumps(value, default=repr)
    return text if len(text) <= _MAX_VALUE_LENGTH else text[:_MAX_VALUE_LENGTH] + "..."


def business_fields(document: Document) -> dict[str, Any] | None:
    """Return the document as a handler sees it, or None if it is one of the library's own, such as a marker."""
    body = document.whole
    if not matches({**body, "id": document.id}, {}):
        return None
    return {name: value for name, value in body.items() if name != FIELD}
