"""Turns the value of a queue, topic or hub output into message bodies, with the real host's conversions.

The host parses text that looks like JSON, and sends each element of an array as one message. It writes each element
anew, which changes times and long decimals. Only an element that is a string keeps its text, unless that is a time.
"""

import json
from decimal import Decimal
from typing import Any, NamedTuple

from .errors import HostError
from .newtonsoft import as_text, indented, rewritten
from .wire import TypedData

_REMEDY = "To send text unchanged, set the output to json.dumps([text])."
_BYTES_LOST = f"As in Azure, Service Bus gets the text System.Byte[] instead of the bytes. {_REMEDY}"
_VALUES_CHANGED = f"As in Azure, a time or a long decimal in the JSON was rewritten. {_REMEDY}"
_NOT_JSON = f"the host parses text in braces or brackets, and this is not valid JSON. {_REMEDY}"


class Messages(NamedTuple):
    bodies: list[bytes]
    warning: str | None = None
    """What the conversion has damaged, and how to avoid that."""


def messages_of(binding_type: str, output: TypedData) -> Messages:
    """Raises HostError for a value that fails the invocation."""
    if output.binary is not None:
        return Messages([b"System.Byte[]"], _BYTES_LOST) if binding_type == "serviceBus" else Messages([output.binary])

    text = output.string or output.json or ""
    if not _looks_like_json(text):
        return Messages([text.encode()])

    try:
        elements = _elements(text, float)
        if output.string:  # The host does not look for times in a value that the worker has marked as JSON.
            elements = [_with_times(element) for element in elements]
        bodies = [_body(element) for element in elements]
        is_intact = all(map(_is_intact, _elements(text, Decimal), bodies))
    except (ValueError, RecursionError):
        raise HostError(_NOT_JSON) from None
    return Messages([body.encode(errors="replace") for body in bodies], None if is_intact else _VALUES_CHANGED)


def _looks_like_json(text: str) -> bool:
    trimmed = text.strip()
    return trimmed[:1] + trimmed[-1:] in ("{}", "[]")


def _elements(text: str, fraction: type[float | Decimal]) -> list[Any]:
    # Invalid JSON fails the invocation. The real host's parser accepts some of it, such as single quotes.
    value = json.loads(text, parse_float=fraction, strict=False)
    return value if isinstance(value, list) else [value]


def _with_times(element: Any) -> Any:
    return as_text(element) if isinstance(element, str) else rewritten(element)


def _body(element: Any) -> str:
    match element:
        case str():
            return element
        case None:
            return ""
        case dict() | list():
            return indented(element)
        case _:
            return as_text(element)


def _is_intact(element: Any, body: str) -> bool:
    match element:
        case str():
            return body == element
        case Decimal():
            return Decimal(body) == element
        case dict() | list():
            return bool(json.loads(body, parse_float=Decimal) == element)
        case _:
            return True
