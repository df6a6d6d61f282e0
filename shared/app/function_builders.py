"""The only module that uses the private attributes in which the Functions SDK keeps an app's functions.

The SDK's public `get_functions` cannot replace them: a blueprint lacks it, and on an app it generates and validates
every function. A missing attribute is an error, because an app without functions would pass every check.
"""

from collections.abc import Callable
from typing import Any

import azure.functions as func
from azure.functions.decorators.function_app import DecoratorApi, Function, FunctionBuilder

from .errors import DeclarationError

_BUILDERS = "_function_builders"


def builder_list(app: object) -> list[FunctionBuilder]:
    """Return the list to which the decorators of an app or blueprint add."""
    builders = getattr(app, _BUILDERS, None)
    if isinstance(builders, list):
        return builders
    if isinstance(app, DecoratorApi):
        raise _unsupported(app, _BUILDERS)
    raise TypeError(f"A {type(app).__name__} is not an app or a blueprint.")


def replace_builder_list(app: DecoratorApi, builders: list[FunctionBuilder]) -> None:
    builders.extend(builder_list(app))
    setattr(app, _BUILDERS, builders)


def builders_of(app: object) -> list[FunctionBuilder]:
    """Return the builders of an app or blueprint, without making a blueprint generate its functions.

    Any other object has none, such as `Declarations`.
    """
    has_functions = isinstance(app, DecoratorApi) or hasattr(app, _BUILDERS)
    return builder_list(app).copy() if has_functions else []


def function_of(builder: FunctionBuilder) -> Function:
    """Return the function as declared so far. `FunctionBuilder.build` would refuse one that has no trigger yet."""
    function = getattr(builder, "_function", None)
    if not isinstance(function, Function):
        raise _unsupported(builder, "_function")
    return function


def replace_user_function(function: Function, replacement: Callable[..., Any]) -> None:
    """Make the worker call `replacement`."""
    function._func = replacement
    if function.get_user_function() is not replacement:
        raise _unsupported(function, "_func")


def _unsupported(owner: object, attribute: str) -> DeclarationError:
    return DeclarationError(
        f"Cannot find the app's functions, because {type(owner).__name__} has no {attribute} in azure-functions "
        f"{func.__version__}. Install an earlier version of azure-functions, or upgrade idempotent-consumers."
    )
