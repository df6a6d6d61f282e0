"""Gives up a timer's times or has its steps tried again, as a preview has shown it, and with an audit entry."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from ...app import Service
from ...idempotency import CommitConflict
from ...idempotency.database.partition_key import PartitionKey
from ...idempotency.documents.filters import filter_of
from ...timers.changes import retry, skip, skip_steps
from ..audit.earlier_try import EarlierTry
from ..audit.trail import Audit, Outcomes
from ..commands import LIST_TIMERS
from ..environment.services import Services
from ..errors import InvalidRequest, Misconfigured, ServiceUnavailable, choices
from ..risks import Risks
from ..shown import Shown, require_as_shown
from ..text import clipped, first_names
from .timer_calls import calls_of, lift_refusals
from .timer_plans import Request, TimerChange
from .timers import catches_up, names, read, time_text

_NAMES_SHOWN = 10
_MAX_SAVES = 5
"""A running timer writes its record too, so a change can meet several conflicts."""


async def change(
    services: Services, request: Request, audit: Audit | None, risks: Risks, shown: Shown | None = None
) -> TimerChange:
    """Apply a request, and return what it has done. Without `audit`, or with a refused risk, nothing is changed.

    Raises `InvalidRequest` if there is nothing to change, and `Outdated` unless the timer is as it was `shown`.
    """
    await _require_valid(services, request)
    planned = await _plan(services, request)
    if not planned.effect:
        problem = _nothing_to_do(request) + await _finished_earlier(services, request)
        raise InvalidRequest(problem, LIST_TIMERS.arguments, advice="See the list.", name=request.name)
    require_as_shown([planned], shown)

    refused = risks.refuse(planned.risks)
    if refused or not audit:
        return replace(planned, refused=refused)

    # A step that was queued first could run at once, and meet its refusal again.
    if request.action == "retry" and planned.calls.refused:
        await lift_refusals(services, request.name, planned.calls, audit)
    async with audit.recording(request.action, planned.subjects, request.parameters) as outcomes:
        await _save(services, planned, outcomes)
    return planned


async def _require_valid(services: Services, request: Request) -> None:
    """A mistyped partition would be accepted for future times, while the intended one keeps running."""
    if request.name not in names(services):
        raise InvalidRequest(f"Unknown timer {request.name}. {choices(names(services))}")
    if request.action == "skip" and bool(request.until) == bool(request.time):
        raise InvalidRequest("Pass either --until or --time.")
    if request.partition is None:
        return

    declaration = services.runtime.declarations.consumers[request.name]
    for_each = declaration.options.for_each
    if for_each is None:
        raise InvalidRequest(f"{request.name} has no for_each=, so no partition can be selected.")

    progress = await read(services, request.name)
    if progress and request.partition and progress.steps(request.partition):
        return
    if not await _has_match(services, declaration.container.name, request.partition, for_each):
        raise InvalidRequest(
            f"{request.name} does not run in partition {clipped(request.partition, 100)!r}, because no document there "
            "matches its for_each=."
        )


async def _has_match(services: Services, container: str, partition: str, where: Mapping[str, Any]) -> bool:
    """The record knows a partition only by its canonical text, so another spelling of a key does not count."""
    store = services.runtime.stores[container]
    try:
        is_canonical = PartitionKey.parse(store.partition_property).text(partition) == partition
    except ValueError:
        return False
    async with services.calling(Service.COSMOS):
        return is_canonical and bool(await store.find(partition, filter_of(where), limit=1))


async def _plan(services: Services, request: Request) -> TimerChange:
    name = request.name
    progress = await read(services, name)
    if progress is None:
        raise InvalidRequest(f"{name} has no record of its progress, so it has nothing to {request.action}.")

    if request.until:
        effect = skip(progress, request.until, request.partition, catch_up=catches_up(services, name))
    elif request.time and request.action == "skip":
        effect = skip_steps(progress, request.time, request.partition, catch_up=catches_up(services, name))
    else:
        effect = retry(progress, request.partition, request.time)

    calls = await calls_of(services, name, effect.steps)
    has_partitions = services.runtime.declarations.consumers[name].options.for_each is not None
    return TimerChange(request, effect, calls, progress, has_partitions)


def _nothing_to_do(request: Request) -> str:
    where = f" in partition {request.partition}" if request.partition else ""
    if request.until:
        return f"has no time to give up until {time_text(request.until)}{where}."
    if request.time:
        return f"lists no step of {time_text(request.time)} to {request.action}{where}."
    return f"has nothing to retry{where}."


async def _finished_earlier(services: Services, request: Request) -> str:
    """Name what the same request has changed, for an operator whose first try has lost its response."""
    tried = await EarlierTry(services, request.action, request.parameters).tried()
    own = [name for name in tried if name.partition("/")[0] == request.name]
    return f" An earlier try has already changed: {first_names(own, _NAMES_SHOWN)}." if own else ""


async def _save(services: Services, planned: TimerChange, outcomes: Outcomes) -> None:
    """Save the change. After a conflict, try again for as long as the new record gives the same change."""
    name = planned.name
    subjects = [subject.name for subject in planned.subjects]
    shown = planned.record_version
    unknown = f"{name} may or may not have been changed, in whole or in part."

    for _ in range(_MAX_SAVES):
        try:
            async with services.calling(Service.COSMOS, timeout=None):
                await planned.progress.save()
        except CommitConflict as conflict:
            planned = await _plan(services, planned.request)
            if planned.record_version != shown:
                problem = f"{unknown} Its record had a concurrent update, which may be this command's own."
                raise InvalidRequest(
                    problem, LIST_TIMERS.arguments, advice="Look at it before you try again."
                ) from conflict
        except Misconfigured:
            outcomes.failed.update(subjects)
            raise
        except ServiceUnavailable as error:
            raise ServiceUnavailable(f"{unknown} {error}") from error
        else:
            return

    outcomes.failed.update(subjects)
    raise ServiceUnavailable(f"{name} was not changed, because a run keeps updating its record.")
