"""Calls the functions that decide who may use a route: `caller=`, `verify=` and `handshake=`."""

import inspect
from collections.abc import Callable
from contextvars import copy_context
from typing import Any

from ...idempotency.threads.handler_thread import in_daemon_thread
from .. import invocation_id


async def ask(callback: Callable[[Any], Any], request: Any) -> Any:
    """Call an `async def` function on the event loop, and any other in a thread, where it may block and read."""
    if inspect.iscoroutinefunction(callback):
        return await callback(request)

    def call() -> Any:
        with invocation_id.on_this_thread():
            return callback(request)

    invocation_id.remember()
    context = copy_context()
    result = await in_daemon_thread(lambda: context.run(call))

    for variable, value in context.items():  # The handler sees what the function has set, as after an async one.
        variable.set(value)
    return await result if inspect.isawaitable(result) else result
