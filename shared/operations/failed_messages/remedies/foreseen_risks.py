"""Adds the option that accepts a risk to advice whose command would skip its message.

Only the oldest message that needs a step is tried, with a dry run. The command resubmits the messages without a risk,
so a message with one becomes the oldest in the end.
"""

from collections.abc import Hashable, Sequence
from contextlib import suppress
from dataclasses import replace

from ...commands import Action
from ...environment.services import Services
from ...errors import InvalidRequest, ServiceUnavailable
from ...next_steps import Step, or_accepting
from ...risks import Risk
from ..grouping import step_key
from ..model import FailedMessage, FailedMessages
from ..repair.resubmission import Resubmission


async def with_foreseen_risks(
    services: Services, source: FailedMessages, messages: Sequence[FailedMessage], steps: Sequence[Step]
) -> list[Step]:
    """Return the steps of these messages, each with an alternative that accepts the risks of its resubmission."""
    foreseen: dict[Hashable, Sequence[Risk]] = {}
    found = []
    for message, step in zip(messages, steps, strict=True):
        key = step_key(step)
        if key not in foreseen:
            resubmitting = next(filter(_resubmits_unchanged, step.choices), None)
            foreseen[key] = await _risks_of(services, source, message, resubmitting) if resubmitting else ()
        found.append(_with_alternative(step, foreseen[key]) if foreseen[key] else step)
    return found


def _resubmits_unchanged(step: Step) -> bool:
    return step.action is Action.RESUBMIT and not step.is_edit


async def _risks_of(services: Services, source: FailedMessages, message: FailedMessage, step: Step) -> Sequence[Risk]:
    dry_run = Resubmission(
        services=services,
        source=source,
        audit=None,
        beyond_retention=step.command.beyond_retention,
        to=step.command.to or None,
    )
    with suppress(InvalidRequest, ServiceUnavailable):  # This is only advice. The command itself names its risks too.
        await dry_run.run([message], lambda _: None)
    return tuple(dry_run.risks.refused.values())


def _with_alternative(step: Step, risks: Sequence[Risk]) -> Step:
    if _resubmits_unchanged(step):
        return or_accepting(step, risks)
    return replace(step, otherwise=step.otherwise and _with_alternative(step.otherwise, risks))
