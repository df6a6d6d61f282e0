"""Checks on the callable that a handler passes to `work.effect`."""

import inspect
from collections.abc import Awaitable, Iterable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import chain, islice
from types import CellType, FunctionType
from typing import Any

from ..outcome import Json
from .declaration import Perform

_MAX_CAPTURED = 256
"""Values compared per callable, outermost first. Bounds the cost of a closure over a large message."""


@dataclass(frozen=True, slots=True, eq=False)
class EffectCallable:
    """A handler's callable, with the values that it had captured when the handler passed it."""

    original: Perform
    call: Perform
    """The original, unless a test fakes the effect."""
    captured: list[list[object]]
    """One snapshot from then and one after each call, because a callable may count or log its own calls."""

    @classmethod
    def of(cls, perform: Perform) -> "EffectCallable":
        return perform if isinstance(perform, cls) else cls(perform, perform, [_snapshot(perform)])

    def __call__(self, idempotency_key: str) -> Awaitable[Json]:
        return self.call(idempotency_key)

    def record_call(self) -> None:
        self.captured.append(_snapshot(self.original))

    def repeats(self, first: "EffectCallable") -> bool:
        """Whether this calls the same function with the same captured values, even if it is a new object."""
        return any(_same(self.captured[0], each) for each in first.captured)


def unwrap(perform: Any) -> tuple[Any, tuple[Any, ...], dict[str, Any]]:
    """The function behind any `functools.partial`, and the arguments that are bound to it."""
    if not isinstance(perform, partial):
        return perform, (), {}
    function, args, kwargs = unwrap(perform.func)
    return function, args + perform.args, kwargs | perform.keywords


def call_problem(perform: object) -> str | None:
    """Why `perform(idempotency_key)` cannot work, or None. Closes a coroutine, which nothing else will await."""
    if inspect.iscoroutine(perform):
        perform.close()
        return "It got a coroutine. Write partial(function, ...) instead of function(...)."
    if not callable(perform):
        return f"It got {type(perform).__name__}."
    function, args, kwargs = unwrap(perform)
    try:
        signature = inspect.signature(function, follow_wrapped=False)  # a decorator may supply arguments
    except (TypeError, ValueError):  # some built-ins and mocks have none
        return None
    try:
        signature.bind(*args, "idempotency key", **kwargs)
    except TypeError as error:
        return f"With the key as its last positional argument, the call fails: {error}."
    return None


def _snapshot(perform: object) -> list[object]:
    """Flatten the captured values, breadth first, so that a later change inside a container is detected."""
    found = [perform]
    for index, value in enumerate(found):  # grows while it is read
        room = _MAX_CAPTURED - len(found)
        if room > 0 and (members := _members(value)) is not None:
            found.extend(islice(members, room))
            if len(found) < _MAX_CAPTURED:  # a container that did not fit stays, and is compared as a whole
                found[index] = getattr(value, "__code__", type(value))
    return found


def _members(value: object) -> Iterable[object] | None:
    """Other objects are not opened, because the state of a shared client changes with every message."""
    match value:
        case FunctionType():
            return (*(value.__closure__ or ()), value.__defaults__, value.__kwdefaults__)
        case CellType():
            with suppress(ValueError):  # the variable is not assigned yet
                return [value.cell_contents]
            return ()
        case partial():
            return unwrap(value)
        case dict():
            return chain([len(value)], chain.from_iterable(value.items()))
        case list() | tuple() | set() | frozenset():
            return chain([len(value)], value)
        case _ if hasattr(type(value), "model_dump"):
            return [getattr(value, "__dict__", None)]
    return None


def _same(one: list[object], other: list[object]) -> bool:
    return len(one) == len(other) and all(
        a is b or (type(a) is type(b) and (a == b) is True) for a, b in zip(one, other, strict=True)
    )
