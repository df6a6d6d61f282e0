"""Finds the Azure function of each `once` function, and checks that its trigger cannot lose a waiting message."""

import inspect
import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from azure.functions.decorators.function_app import Function, FunctionBuilder

from ...idempotency.diagnostics.mistakes import LikelyMistake, Mistakes
from ..errors import DeclarationError
from .callers import guarded, refers_to
from .protected import ATTRIBUTE, Protected

_SKIPPING = ("eventHubTrigger", "cosmosDBTrigger", "kafkaTrigger")
"""The triggers that move their checkpoint past a batch whose invocation has failed."""
_ACKNOWLEDGING = (
    *_SKIPPING,
    "queueTrigger",
    "serviceBusTrigger",
    "eventGridTrigger",
    "blobTrigger",
    "sqlTrigger",
    "timerTrigger",
)
"""The triggers that take a normal return to mean that the message has been processed."""
_RETRY = (
    '@app.retry(strategy="exponential_backoff", max_retry_count="-1", minimum_interval="00:00:01", '
    'maximum_interval="00:01:00")'
)
_TIMER_RETRY = '@app.retry(strategy="fixed_delay", max_retry_count="5", delay_interval="00:01:00")'


def bindings_of(function: Function) -> dict[str, Mapping[str, Any]]:
    """Return the bindings as the host receives them, by parameter."""
    return {each["name"]: each for each in map(json.loads, function.get_raw_bindings())}


def connect(protected: Iterable[Protected], builders: Sequence[FunctionBuilder], mistakes: Mistakes) -> None:
    """Tell each `once` function its bindings. Raises `DeclarationError` if its trigger could lose a message."""
    functions = [each._function for each in builders]
    triggers = {each: bindings_of(each)[trigger.name] for each in functions if (trigger := each.get_trigger())}
    for once in protected:
        own = [each for each in triggers if getattr(each.get_user_function(), ATTRIBUTE, None) is once]
        for function in own:
            if (name := triggers[function]["name"]) in once.signature.parameters:
                once.parameter, once.bindings = name, bindings_of(function)
        callers = own or [each for each in triggers if refers_to(each.get_user_function(), once.wrapper)]
        try:
            for function in callers or triggers:
                for problem in _problems(once, function, triggers[function], is_known=bool(callers)):
                    mistakes.report(f"{once.declaration.name}: {problem}")
            if (
                not own
                and once.declaration.outputs == "repeat"
                and any(map(_is_out, once.signature.parameters.values()))
            ):
                mistakes.report(
                    f"{once.declaration.name}: A copy sets the output binding to its recorded value, which replaces "
                    "the values of other items. Return the value instead, and set the binding in the calling function."
                )
        except LikelyMistake as error:
            raise DeclarationError(str(error)) from None
        for function in () if own else triggers:
            if triggers[function]["type"] in _ACKNOWLEDGING:
                function._func = guarded(function._func)


def _problems(once: Protected, function: Function, trigger: Mapping[str, Any], *, is_known: bool) -> Iterator[str]:
    name, retry = function.get_function_name(), function.get_settings_dict("retry_policy") or {}
    is_batch = trigger["type"] in ("cosmosDBTrigger", "sqlTrigger") or str(trigger.get("cardinality")).upper() == "MANY"
    if is_batch and once.bindings:
        yield (
            f"{name} receives batches, and a redelivered batch can hold other messages, which would then be skipped. "
            "Move the work for one item into a function of its own, and put @app.once on that function."
        )
    if trigger["type"] in _SKIPPING and str(retry.get("max_retry_count")).strip() != "-1":
        problem = (
            f"The trigger of {name} skips its events when an invocation fails, so an outage of the store would lose "
            f"them. Add an unlimited retry policy to {name}: {_RETRY}"
        )
        if is_known:
            raise DeclarationError(f"{once.declaration.name}: {problem}")
        yield f"It was not possible to find out which function calls it. {problem}"
    if trigger["type"] == "timerTrigger" and is_known and not retry:
        yield (
            f"The timer {name} has no @app.retry, so an outage of the store would make it skip a run. "
            f"Add this decorator to {name}: {_TIMER_RETRY}"
        )


def _is_out(parameter: inspect.Parameter) -> bool:
    annotation = parameter.annotation
    text = annotation if isinstance(annotation, str) else getattr(annotation, "__name__", "")
    return text.partition("[")[0].rpartition(".")[2] == "Out"
