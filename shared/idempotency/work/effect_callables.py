"""Checks on the callable that a handler passes to `work.effect`."""

import inspect
from collections.abc import Awaitable, Iterable
from contextlib import suppress
from dataclasses import dataclass
from datetime import date, timedelta
from functools import partial
from itertools import chain, islice
from numbers import Number
from types import CellType, FunctionType, MethodType
from typing import Any
from uuid import UUID

from ..outcome import Json
from .effects import Perform

_MAX_CAPTURED = 256
"""Values compared per callable, outermost first. Bounds the cost of a closure over a large message."""
_VALUES = (str, bytes, Number, date, timedelta, UUID, MethodType)
_CONTAINERS = (dict, list, tuple, set, frozenset)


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
        """Whether this is the same callable with the same captured values."""
        return self.original == first.original and any(_same(self.captured[0], each) for each in first.captured)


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
    found = [perform]
    for value in found:  # grows, breadth first
        if len(found) < _MAX_CAPTURED:
            found.extend(islice(_members(value), _MAX_CAPTURED - len(found)))
    return [type(each) if isinstance(each, _CONTAINERS) else each for each in found[1:]]


def _members(value: object) -> Iterable[object]:
    """Other objects count by identity: the state of a shared client changes with every message."""
    match value:
        case FunctionType():
            return (*(value.__closure__ or ()), value.__defaults__, value.__kwdefaults__)
        case CellType():
            with suppress(ValueError):  # the variable is not assigned yet
                return [value.cell_contents]
        case partial():
            return unwrap(value)
        case dict():
            return chain([len(value)], chain.from_iterable(value.items()))
        case list() | tuple() | set() | frozenset():
            return chain([len(value)], value)
        case _ if hasattr(type(value), "model_dump"):
            return [getattr(value, "__dict__", None)]
    return ()


def _same(one: list[object], other: list[object]) -> bool:
    return len(one) == len(other) and all(
        a is b or (type(a) is type(b) and isinstance(a, _VALUES) and a == b) for a, b in zip(one, other, strict=True)
    )
