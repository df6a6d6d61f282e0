"""Checks a handler's signature, and adapts the handler to the form that the core calls."""

import functools
import inspect
from collections.abc import Callable, Mapping
from dataclasses import replace
from types import SimpleNamespace
from typing import Any, get_type_hints

from ..idempotency import UnitOfWork
from ..idempotency.mistakes import Mistakes
from ..idempotency.serialization import to_json
from .context import Scope
from .declarations import ConsumerDeclaration
from .errors import DeclarationError, require


def handler_values(declaration: ConsumerDeclaration, scope: Scope, mistakes: Mistakes) -> dict[str, Any]:
    """Return the arguments of `IdempotentConsumer` that hold the user's code."""
    return {
        "handler": scope.bind(_returning_json(declaration.handler, mistakes)),
        "effects": tuple(
            replace(effect, look_up=scope.bind(effect.look_up)) if effect.look_up else effect
            for effect in declaration.effects
        ),
    }


def handler_types(handler: Callable[..., Any], options: Mapping[str, Any]) -> tuple[Any, Any]:
    latest_state = bool(options.get("latest_state"))
    form = "def handler(message) -> State" if latest_state else "async def handler(message, work)"
    require(inspect.iscoroutinefunction(handler) != latest_state, f"Define the handler as `{form}`.")
    signature = inspect.signature(handler)
    try:
        signature.bind(*range(1 if latest_state else 2))
    except TypeError:
        raise DeclarationError(f"The handler has the wrong parameters. Define it as `{form}`.") from None
    first = next(iter(signature.parameters.values()))
    message = first.annotation
    require(
        _resolve(message, handler) is not UnitOfWork and not (first.name == "work" and message is signature.empty),
        f"The handler's parameters are swapped: the message comes first. Define it as `{form}`.",
    )
    require(
        message is not signature.empty or "parse" in options,
        "Annotate the first parameter with a pydantic model, a dataclass, dict, str or bytes (Occurrence for a timer).",
    )
    try:
        result = _resolve(signature.return_annotation, handler)
    except DeclarationError:  # the return type is needed only for the OpenAPI document
        result = Any
    return _resolve(message, handler), result


def _resolve(annotation: Any, handler: Callable[..., Any]) -> Any:
    """Evaluate one of the handler's type annotations.

    Evaluating them all at once could fail, because the others may name types that are imported only for type checking.
    """
    if annotation is inspect.Signature.empty:
        return Any
    namespace = getattr(inspect.unwrap(getattr(handler, "func", handler)), "__globals__", {})
    try:
        return get_type_hints(SimpleNamespace(__annotations__={"it": annotation}), namespace, include_extras=True)["it"]
    except NameError as error:
        raise DeclarationError(f"Define or import {error.name} at module level, above the handler.") from None


def _returning_json(handler: Callable[..., Any], mistakes: Mistakes) -> Callable[..., Any]:
    @functools.wraps(handler)
    async def handle(message: object, work: UnitOfWork) -> Any:
        return to_json(await handler(message, work), mistakes.check_result)

    return handle
