"""Finds a route whose body can select another partition than the one that its URL names.

`caller=` or `verify=` may admit a client to what the URL names. Only the user knows whether the body may then choose
the partition, and says so with a selector or a function in place of the field's name.
"""

import re
from collections.abc import Iterable, Iterator
from typing import get_origin, is_typeddict

from ...idempotency import Delivery, Versions
from ..declarations.declarations import ConsumerDeclaration
from ..messages.fields import declared_types

_UNCONVERTED = re.compile(r"([^|;:]+): (str|any JSON value)")


def body_partitions(consumers: Iterable[ConsumerDeclaration]) -> Iterator[str]:
    for consumer in consumers:
        for handler in consumer.handlers:  # `verify=` on one handler of a webhook applies to all.
            yield from (f"{handler.handler_name}: {problem}" for problem in _problems(handler))


def _problems(declaration: ConsumerDeclaration) -> Iterator[str]:
    options = declaration.options
    is_checked = options.caller is not None or options.verify is not None
    unused = [name for name in declaration.route_parameters if name not in options.partition_fields]

    for field in options.partition_fields:
        respelled = [name for name in unused if _folded(name) == _folded(field)]
        if field in declaration.route_parameters or not (respelled or (is_checked and unused)):
            continue

        parameters = " or ".join(map(repr, respelled or unused))
        yield (
            f"{field!r} in partition= is no parameter of the route, so the body can select another partition than the "
            f"URL. If the URL names the partition, replace it with {parameters}. If every client of this route may "
            f"choose any partition, replace it with `{_same_value(declaration, field)}`"
            f"{_same_counter(declaration, field)}, which keeps each partition and key."
        )


def _folded(name: str) -> str:
    return name.replace("_", "").lower()


def _same_value(declaration: ConsumerDeclaration, path: str) -> str:
    """Return the source of a selector that gives what the field gives. `BodyField` converts nothing."""
    message_type = declaration.message_type
    parse = declaration.options.parse
    is_mapping = is_typeddict(message_type) or (get_origin(message_type) or message_type) is dict
    field = "".join(f'["{name}"]' for name in path.split(".")) if is_mapping else f".{path}"

    if parse:
        message = f"{getattr(parse, '__name__', 'parse')}(delivery)"
    elif message_type is Delivery:
        message = "delivery"
    elif name := _name_if_unconverted(message_type, path):
        return f'BodyField("{name}")'
    elif hasattr(message_type, "model_validate_json"):
        message = f"{message_type.__name__}.model_validate_json(delivery.body)"
    else:
        type_name = message_type.__name__ if isinstance(message_type, type) else "<the message's type>"
        message = f"TypeAdapter({type_name}).validate_json(delivery.body)"
    return f"lambda delivery: {message}{field}"


def _name_if_unconverted(message_type: object, path: str) -> str | None:
    """Return a field's path in the JSON, if it has only one, and if the message's type keeps the value as it is."""
    from ..key_changes.records import describe_field  # Only a refused app needs this slow import.

    plain = _UNCONVERTED.fullmatch(describe_field(message_type, path))
    if not plain or any(each.is_converted for each in declared_types(message_type, path)):
        return None
    return plain[1] if plain[1].count(".") == path.count(".") else None  # An alias can have a dot of its own.


def _same_counter(declaration: ConsumerDeclaration, field: str) -> str:
    """An entity that `partition=` names too has the counter of the whole partition, whose name is empty."""
    versions = declaration.options.versions
    is_entity = isinstance(versions, Versions) and versions.entity == field
    return ', and pass entity=lambda _: "" to Versions' if is_entity else ""
