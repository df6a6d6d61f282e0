"""Finds the Azure function of each `once` function, and adapts that function to what its trigger can lose."""

import os
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Any

from azure.functions.decorators.function_app import Function, FunctionBuilder

from ...host_rules.host_json import invocation_limit
from ...idempotency.diagnostics.mistakes import Mistakes
from ..errors import SettingsError
from ..function_builders import function_of, replace_user_function
from ..once.callers import attributed, guarded, refers_to
from ..once.protected import ATTRIBUTE, DEFAULT_WAIT, HTTP_WAIT, Protected
from ..once.refusals import problems_of
from ..once.request_bodies import running_loop
from ..once.triggers import (
    ACKNOWLEDGING,
    DROPPING,
    SKIPPING,
    Triggers,
    bindings_of,
    replaces_metadata,
    retries_without_limit,
)
from .setting_names import resolve

_SOURCE_FIELDS = ("queueName", "topicName", "subscriptionName", "eventHubName", "topic", "consumerGroup")


def connect(protected: Iterable[Protected], builders: Sequence[FunctionBuilder], mistakes: Mistakes) -> None:
    """Tell each `once` function its bindings, and then report every declaration that could lose or double a message."""
    functions = [function_of(each) for each in builders]
    triggers = {each: bindings_of(each)[found.name] for each in functions if (found := each.get_trigger())}
    problems: list[str] = []

    for once in protected:
        own = {each: trigger for each, trigger in triggers.items() if _is_protected_by(once, each)}
        callers = own or {
            each: trigger for each, trigger in triggers.items() if refers_to(each.get_user_function(), once.wrapper)
        }
        once.has_callers = bool(callers) and not own
        once.has_replaced_metadata = bool(callers) and all(map(replaces_metadata, callers.values()))
        once.worker_loop = running_loop()
        _bind(once, own)
        _adapt(once, callers, callers or triggers)
        _guard(own or triggers, is_helper=not own)
        problems += [f"{once.declaration.name}: {problem}" for problem in problems_of(once, own, callers)]

    for problem in problems:
        mistakes.report(problem)


def _bind(once: Protected, own: Triggers) -> None:
    for function, trigger in own.items():
        if trigger["name"] in once.signature.parameters:
            once.parameter, once.bindings = trigger["name"], bindings_of(function)
            once.own_queues = _outputs_to_own_queue(trigger, once.bindings)
            once.source = _source_of(trigger)


def _guard(possible: Triggers, *, is_helper: bool) -> None:
    for function, trigger in possible.items():
        if trigger["type"] in ACKNOWLEDGING or (not is_helper and trigger["type"] != "httpTrigger"):
            replace_user_function(function, guarded(function.get_user_function(), trigger))
        if is_helper:
            replace_user_function(function, attributed(function.get_user_function()))


def _is_protected_by(once: Protected, function: Function) -> bool:
    return getattr(function.get_user_function(), ATTRIBUTE, None) is once


def _outputs_to_own_queue(trigger: Mapping[str, Any], bindings: Mapping[str, Mapping[str, Any]]) -> set[str]:
    if "queueName" not in trigger:
        return set()
    outputs = {name: each for name, each in bindings.items() if "queueName" in each and name != trigger["name"]}
    return {name.removeprefix("$") for name, each in outputs.items() if _queue_of(each) == _queue_of(trigger)}


def _queue_of(binding: Mapping[str, Any]) -> tuple[str, str, str]:
    """The host ignores case, and also looks for a connection's name with the prefix `AzureWebJobs`."""
    service, queue = binding["type"].removesuffix("Trigger"), binding["queueName"]
    connection = binding.get("connection") or ("Storage" if service == "queue" else "ServiceBus")
    return service, connection.lower().removeprefix("azurewebjobs"), _resolved(queue)


def _source_of(trigger: Mapping[str, Any]) -> str:
    """Name the queue, or the subscription or consumer group with its entity. It is empty for another trigger."""
    if "eventHubName" in trigger:
        trigger = {"consumerGroup": "$Default", **trigger}
    return "/".join(_resolved(trigger[field]) for field in _SOURCE_FIELDS if trigger.get(field))


def _resolved(name: str) -> str:
    with suppress(SettingsError):
        name = resolve(name, os.environ)
    return name.lower()


def _adapt(once: Protected, known: Triggers, possible: Triggers) -> None:
    """Decide how long the function waits, and what it does instead of failing an invocation that would be dropped."""
    is_http = any(trigger["type"] == "httpTrigger" for trigger in known.values())
    once.default_wait = min(HTTP_WAIT if is_http else DEFAULT_WAIT, invocation_limit(os.environ) / 2)
    once.may_be_dropped = any(
        trigger["type"] in DROPPING and not retries_without_limit(each) for each, trigger in possible.items()
    )
    once.parks_other_faults = any(trigger["type"] in (*SKIPPING, "eventGridTrigger") for trigger in possible.values())
