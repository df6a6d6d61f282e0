"""Adapts Service Bus functions to the worker for Python 3.12, whose older versions inject no settlement client.

Such a version loads none of an app's functions if one has a parameter without a binding.
"""

import sys
from collections.abc import Awaitable, Callable, Iterable

import azure.functions as func
from azure.functions.decorators.function_app import FunctionBuilder

from ...transports.settling import Settles

type _Settling = Callable[[func.ServiceBusMessage, Settles], Awaitable[None]]


def supply_settlement(generated: Iterable[FunctionBuilder]) -> None:
    """Under that worker, replace each `settlement` parameter with the client that a newer version would inject."""
    if "azure_functions_worker" in sys.modules:
        for function in (builder._function for builder in generated):
            if "settlement" in function._func.__annotations__:
                function._func = _with_client(function._func)


def _with_client(settling: _Settling) -> Callable[[func.ServiceBusMessage], Awaitable[None]]:
    from ...transports.settlement import SettlementConverter  # Only Service Bus consumers may load it.

    async def function(message: func.ServiceBusMessage) -> None:
        await settling(message, SettlementConverter.get_client())

    function.__name__ = function.__qualname__ = settling.__name__
    return function
