"""Validates the decorator options `identity`, `fingerprint`, `verify` and `caller`.

It also converts these options into constructor arguments for the consumer and, for an HTTP trigger, for the adapter
that passes requests to the consumer.
"""

import inspect
from collections.abc import Callable, Mapping
from typing import Any

import azure.functions as func

from ..idempotency import ApplicationProperty, BodyField, Delivery, Header, SystemProperty, Versions
from ..idempotency.identity.selectors import Composite, Selector
from .context import Scope
from .declarations import SOURCE_KINDS, ConsumerDeclaration, Trigger
from .errors import DeclarationError

type _Select = Callable[[Delivery], object]

_ROUTES = {Trigger.HTTP, Trigger.WEBHOOK}
_TRIGGERS: Mapping[type, set[Trigger]] = {
    BodyField: {*SOURCE_KINDS, *_ROUTES},
    ApplicationProperty: set(SOURCE_KINDS),
    SystemProperty: set(SOURCE_KINDS),
    Header: _ROUTES,
}
_FUNCTIONS = {
    "fingerprint": 'Ignore("field") or Include("field")',
    "verify": "a function of the request, such as GitHubSignature(secret)",
    "caller": "a function of the request",
}


def consumer_values(declaration: ConsumerDeclaration, select: Callable[[Any], _Select]) -> dict[str, Any]:
    """Return the `identity` keyword argument for the consumer's constructor, or {} if that option is not set.

    Raises `DeclarationError` for options that would reject every message, such as `identity=Header(...)` on a queue.
    """
    options = declaration.options
    for selector in _selectors(declaration):
        if declaration.trigger not in _TRIGGERS.get(type(selector), set(Trigger)):
            usable = [kind.__name__ for kind, triggers in _TRIGGERS.items() if declaration.trigger in triggers]
            raise DeclarationError(f"This trigger has no {selector}. Use {' or '.join(usable) or 'a function'}.")
    for name, example in _FUNCTIONS.items():
        if name in options and (not callable(options[name]) or inspect.isclass(options[name])):
            raise DeclarationError(f"Pass {name}= as {example}.")
    if "identity" not in options:
        return {}
    parts = _parts(options["identity"])
    if not parts:
        raise DeclarationError("identity= is empty. Name at least one part.")
    return {"identity": select(parts[0]) if len(parts) == 1 else Composite(tuple(map(select, parts)))}


def transport_values(declaration: ConsumerDeclaration, scope: Scope) -> dict[str, Any]:
    """Return the `headers`, `verify` and `caller` arguments for an HTTP route or webhook.

    `verify` and `caller` are wrapped so that they can read the app's settings and dependencies, as a handler can.
    """
    options = declaration.options
    selected = [each.name for each in _selectors(declaration) if isinstance(each, Header)]
    callbacks = {name: scope.bind(_awaitable(options[name])) for name in ("verify", "caller") if name in options}
    return {"headers": [*options.get("headers", ()), *selected], **callbacks}


def _awaitable(callback: Callable[[func.HttpRequest], Any]) -> Callable[[func.HttpRequest], Any]:
    async def call(request: func.HttpRequest) -> Any:
        result = callback(request)
        return await result if inspect.isawaitable(result) else result

    return call


def _parts(option: object) -> list[Any]:
    return list(option) if isinstance(option, tuple | list) else [option]


def _selectors(declaration: ConsumerDeclaration) -> list[Selector]:
    given = [(each.of, each.entity) if isinstance(each, Versions) else each for each in declaration.options.values()]
    return [part for option in given for part in _parts(option) if isinstance(part, Selector)]
