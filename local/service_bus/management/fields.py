"""Reading the bodies of requests. Every reader raises InvalidRequest when there is something else."""

from collections.abc import Callable, Mapping
from typing import Any

from ...amqp.values import Array
from ...broker import InvalidRequest, Response

type Operation = Callable[[Mapping[str, Any]], Response]

OK, NO_CONTENT = 200, 204


def field[T](body: Mapping[str, Any], name: str, kind: type[T]) -> T:
    """A value that must be there."""
    value = body.get(name)
    if not isinstance(value, kind):
        raise InvalidRequest(f"{name!r} must be a {kind.__name__}.")
    return value


def optional[T](body: Mapping[str, Any], name: str, kind: type[T]) -> T | None:
    """A value that may be there."""
    return None if body.get(name) is None else field(body, name, kind)


def array[T](body: Mapping[str, Any], name: str, kind: type[T]) -> list[T]:
    """An array, or a list, of values of one kind."""
    value = body.get(name)
    items = value.items if isinstance(value, Array) else value
    if not isinstance(items, tuple | list) or not all(isinstance(item, kind) for item in items):
        raise InvalidRequest(f"{name!r} must be an array of {kind.__name__}.")
    return list(items)


def page[T](items: list[T], body: Mapping[str, Any]) -> list[T]:
    """The items that `skip` and `top` ask for."""
    skip, top = field(body, "skip", int), field(body, "top", int)
    if skip < 0 or top < 0:
        raise InvalidRequest("'skip' and 'top' must not be negative.")
    return items[skip : skip + top]


def named(content: Mapping[Any, Any]) -> dict[str, Any]:
    """A map with plain strings for its keys: clients send strings or symbols."""
    return {str(name): value for name, value in content.items()}
