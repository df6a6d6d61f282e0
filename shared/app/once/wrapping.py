"""Builds wrappers that the Functions worker cannot tell from the user's function."""

import functools
import inspect
import sys
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any

from ...idempotency.diagnostics.awaited_reads import AwaitedReads

type Arguments = Callable[[Sequence[Any], Mapping[str, Any]], Any]


def wrap(
    function: Callable[..., Any], call: Arguments, call_async: Callable[..., Awaitable[Any]]
) -> Callable[..., Any]:
    """Return a function of the same kind and signature, which passes its arguments to `call` or `call_async`."""

    # Each wrapper has one line, so that its frame in a traceback points at the function's decorators.
    def once(*args: Any, **kwargs: Any) -> Any: return call(args, kwargs)  # fmt: skip

    async def once_async(*args: Any, **kwargs: Any) -> Any: return await call_async(args, kwargs)  # fmt: skip

    wrapper: Callable[..., Any] = once_async if inspect.iscoroutinefunction(function) else once
    if code := getattr(function, "__code__", None):
        # The worker derives `context.function_directory` from the file of the function that it calls.
        wrapper.__code__ = wrapper.__code__.replace(co_filename=code.co_filename, co_firstlineno=code.co_firstlineno)
    functools.update_wrapper(wrapper, function)
    if sys.version_info >= (3, 14):
        # `update_wrapper` copies the annotations as they were written, without the changes of another decorator.
        wrapper.__annotate__ = lambda format: inspect.get_annotations(function, format=format)
    return wrapper


def with_awaited_reads(function: Callable[..., Any]) -> Callable[..., Any]:
    """Make a plain function fail, instead of returning its result, if it has not awaited a read."""

    def call(args: Sequence[Any], kwargs: Mapping[str, Any]) -> Any:
        with AwaitedReads():  # It can run async code with `asyncio.run`.
            return function(*args, **kwargs)

    async def call_async(args: Sequence[Any], kwargs: Mapping[str, Any]) -> Any:
        with AwaitedReads():
            return await function(*args, **kwargs)

    return wrap(function, call, call_async)
