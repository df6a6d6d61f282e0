"""Converts the arguments of a `once` function to the bytes that are parked, without the credentials of any client."""

import json
from collections import UserList
from collections.abc import Callable, Iterator, Mapping
from dataclasses import fields, is_dataclass
from typing import Any

from ...idempotency.storage.serialization import to_json
from .frameworks import is_from, is_request

_NAMES = ("account_name", "container_name", "blob_name", "queue_name", "table_name", "name")
"""The attributes that tell an operator which resource a client refers to."""


def of_message(message: object) -> bytes:
    """Return the body of a message, or describe any other first argument. An HTTP request is not saved."""
    return b"" if is_request(message) else _as_bytes(message, _public_attributes)


def of_other_argument(value: object) -> bytes:
    return _as_bytes(value, _name)


def _as_bytes(value: object, describe_unknown: Callable[[object], object]) -> bytes:
    value = _unwrapped(value)
    if isinstance(value, bytes | bytearray):
        return bytes(value)
    text = value if isinstance(value, str) else json.dumps(_as_json(value, describe_unknown), ensure_ascii=False)
    return text.encode(errors="surrogatepass")


def _unwrapped(value: Any) -> Any:
    """Return the body of a message, and any other value unchanged."""
    if hasattr(value, "get_body") and not is_request(value):
        return value.get_body()
    if not (is_from(value, "azure") and hasattr(value, "raw_amqp_message")):
        return value
    body = value.raw_amqp_message.body
    if not isinstance(body, Iterator):
        return body
    sections = list(body)
    return b"".join(sections) if all(isinstance(each, bytes) for each in sections) else sections


def _name(value: object) -> str:
    names = [getattr(value, each, None) for each in _NAMES]
    path = "/".join(each for each in names if isinstance(each, str))
    return f"<{type(value).__name__} {path}>" if path else f"<{type(value).__name__}>"


def _as_json(value: Any, describe_unknown: Callable[[object], object] = _name) -> object:
    """`describe_unknown` applies only to the value itself. An unknown object inside it is reduced to its name."""
    if is_request(value):  # Starlette's request is a mapping, which includes the headers.
        return _name(value)
    value = _unwrapped(value)
    match value:
        case bytes() | bytearray():
            return value.decode(errors="backslashreplace")
        case Mapping():
            return {name: _as_json(each) for name, each in value.items()}
        case list() | tuple() | set() | frozenset() | UserList():
            return [_as_json(each) for each in value]
    if is_dataclass(value) and not isinstance(value, type):
        return {field.name: _as_json(getattr(value, field.name)) for field in fields(value)}
    if type(value).__module__.startswith("azure.functions"):
        return _as_json(_properties(value))
    converted = to_json(value)
    return converted if isinstance(converted, str | int | float | list | dict | None) else describe_unknown(value)


def _properties(value: Any) -> dict[str, object]:
    """Describe an Event Grid event, a timer or a blob. A blob's content is not read."""
    names = [name for name in dir(type(value)) if isinstance(getattr(type(value), name), property)]
    properties = {name: getattr(value, name) for name in names}
    if properties.get("uri"):  # Its query can be a shared access signature.
        properties["uri"] = properties["uri"].partition("?")[0]
    return properties | ({"data": value.get_json()} if hasattr(value, "get_json") else {})


def _public_attributes(value: object) -> object:
    is_client = callable(getattr(value, "close", None))
    if is_client:
        return _name(value)
    attributes = {name: each for name, each in getattr(value, "__dict__", {}).items() if name[0] != "_"}
    return _as_json(attributes) or repr(value)
