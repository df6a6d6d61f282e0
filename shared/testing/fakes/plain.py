"""Lets `Harness` reach plain functions, which have one of the SDK's own triggers: routes, and `once` on Service Bus."""

import asyncio
import inspect
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from typing import Any

import azure.functions as func
from azure.functions.decorators.function_app import Function

from ...app.declarations.declarations import Trigger
from ...app.declarations.discovery import GENERATED, declarations_of
from ...app.declarations.setting_names import resolve
from ...app.errors import SettingsError
from ...app.function_builders import builders_of, function_of
from ...app.once.protected import ATTRIBUTE
from ...app.once.triggers import bindings_of, has_cardinality_many
from ...app.topology.model import Topology
from ...host_rules.routes import Route
from ...idempotency.config.function_signatures import evaluate, signature_of
from .loop import RealIOError
from .routing import ANY_METHOD, Target, known

type _Binding = Mapping[str, Any]

_USE_CALL = "Use Harness.call(function, ...) instead."
__tracebackhide__ = True  # hides this module's frames in pytest tracebacks


def route_targets(app: object) -> Iterator[Target]:
    for function, trigger in _triggered(app):
        if trigger["type"] == "httpTrigger":
            name = str(function.get_function_name())
            route = Route.of(name, trigger)
            methods = sorted(method.upper() for method in route.methods) or [ANY_METHOD]
            yield Target(name, route.text, methods=methods, plain=partial(_respond, function, trigger))


def once_targets(app: object, names: Collection[str], settings: Mapping[str, str]) -> Iterator[Target]:
    """Yield the `once` functions with these names. Raises `LookupError` if a message cannot be delivered to one."""
    if isinstance(names, str):
        raise TypeError(f"deliver_to takes a list of names. Pass deliver_to=[{names!r}].")

    declarations = declarations_of(app)
    for name in dict.fromkeys(names):
        once = declarations.once[known("`once` function", name, declarations.once)]
        own = [pair for pair in _triggered(app) if getattr(pair[0].get_user_function(), ATTRIBUTE, None) is once]
        if not own:
            raise LookupError(f"{name!r} has no trigger of its own, so deliver_to= cannot reach it. {_USE_CALL}")

        for function, trigger in own:
            if trigger["type"] == "httpTrigger":
                raise LookupError(f"{name!r} is a route, which Harness.request reaches. Remove it from deliver_to=.")
            if trigger["type"] != "serviceBusTrigger" or has_cardinality_many(trigger):
                raise LookupError(
                    f"deliver_to= needs a Service Bus trigger for single messages, which the {trigger['type']} of "
                    f"{name!r} is not. {_USE_CALL}"
                )
            _check_arguments(function, trigger, func.ServiceBusMessage)
            yield _reader(name, function, trigger, declarations.topology, settings)


def _triggered(app: object) -> list[tuple[Function, _Binding]]:
    functions = [function_of(builder) for builder in builders_of(app) if builder not in GENERATED]
    return [
        (function, bindings_of(function)[trigger.name]) for function in functions if (trigger := function.get_trigger())
    ]


def _reader(
    name: str, function: Function, trigger: _Binding, topology: Topology, settings: Mapping[str, str]
) -> Target:
    is_queue = "queueName" in trigger
    entities = [*topology.queues, *topology.topics, *topology.event_hubs]
    source = _declared_name(trigger["queueName" if is_queue else "topicName"], entities, settings)
    if source in entities and source not in (topology.queues if is_queue else topology.topics):
        kind = "queue" if is_queue else "topic"
        raise LookupError(f"{name!r} reads the {kind} {source!r}, but the app's {source!r} is no {kind}.")

    target = partial(
        Target, sessions=bool(trigger.get("isSessionsEnabled")), plain=partial(_consume, function, trigger)
    )
    if is_queue:
        return target(name, source, Trigger.QUEUE)

    subscriptions = topology.topics[source].subscriptions if source in topology.topics else {}
    group = _declared_name(trigger["subscriptionName"], subscriptions, settings)
    subjects = subscriptions[group].selected_subjects if group in subscriptions else ()
    return target(name, source, Trigger.SUBSCRIPTION, group=group, subjects=subjects)


def _declared_name(name: str, declared: Iterable[str], settings: Mapping[str, str]) -> str:
    """Return the app's own spelling of a name in a trigger, which may differ in case or by using a `%Setting%`."""

    def address(text: str) -> str:
        with suppress(SettingsError):
            text = resolve(text, settings)
        return text.lower()

    return next((spelling for spelling in declared if address(spelling) == address(name)), name)


def _check_arguments(function: Function, trigger: _Binding, argument_type: type) -> None:
    """Raise `LookupError` unless the function needs only its trigger's argument, and takes that as `argument_type`."""
    name = function.get_function_name()
    code = function.get_user_function()
    parameters = signature_of(code).parameters

    bindings = [key for key, binding in bindings_of(function).items() if (key, binding["type"]) != ("$return", "http")]
    if others := sorted({*bindings, *parameters} - {trigger["name"]}):
        raise LookupError(f"Harness supplies only the trigger of {name}, and not {', '.join(others)}. {_USE_CALL}")
    if trigger["name"] not in parameters:
        raise LookupError(f"The trigger of {name} needs a parameter named {trigger['name']}. Add it.")

    with suppress(NameError):  # The type is imported only for type checking.
        wanted = evaluate(parameters[trigger["name"]].annotation, code)
        if wanted is not Any and isinstance(wanted, type) and not issubclass(wanted, argument_type):
            raise LookupError(
                f"Harness supplies a func.{argument_type.__name__}, but {name} takes a {wanted.__name__}. {_USE_CALL}"
            )


async def _consume(function: Function, trigger: _Binding, message: func.ServiceBusMessage) -> None:
    await _call(function, trigger, message)


async def _respond(function: Function, trigger: _Binding, request: func.HttpRequest) -> func.HttpResponse:
    _check_arguments(function, trigger, func.HttpRequest)
    result = await _call(function, trigger, request)

    if isinstance(result, str):
        return func.HttpResponse(result)
    if not isinstance(result, func.HttpResponse):
        raise TypeError(
            f"{function.get_function_name()} returned a {type(result).__name__}, which the worker cannot send. "
            "Return a func.HttpResponse."
        )
    return result


async def _call(function: Function, trigger: _Binding, argument: object) -> object:
    """Call the function as the worker does: with its decorators, by keyword, and outside the loop if it is a `def`."""
    code = function.get_user_function()
    arguments = {trigger["name"]: argument}
    try:
        if inspect.iscoroutinefunction(code):
            return await code(**arguments)
        return await asyncio.to_thread(partial(code, **arguments))
    except RealIOError as error:
        error.add_note(f"{function.get_function_name()} has no `work`. Mock its client, or run it with Harness.call.")
        raise
