"""Calls the functions that decide who may use a route: `caller=`, `verify=` and `handshake=`."""

import inspect
from collections.abc import Callable
from contextvars import copy_context
from typing import Any

from ..idempotency.diagnostics.awaited_reads import AccessCheck
from ..idempotency.handler_thread import in_daemon_thread
from . import invocation_id


async def ask(callback: Callable[[Any], Any], request: Any) -> Any:
    """Call an `async def` function on the event loop, and any other in a thread, where it may block and read."""
    with AccessCheck():
        result = await (callback(request) if inspect.iscoroutinefunction(callback) else _in_thread(callback, request))
        return await result if inspect.isawaitable(result) else result


async def _in_thread(callback: Callable[[Any], Any], request: Any) -> Any:
    def call() -> Any:
        with invocation_id.on_this_thread():
            return callback(request)

    invocation_id.remember()
    context = copy_context()
    result = await in_daemon_thread(lambda: context.run(call))

    for variable, value in context.items():  # The handler sees what the function has set, as after an async one.
        variable.set(value)
    return result
