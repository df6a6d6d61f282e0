"""Finds unfinished steps in the timers' records. A step that made no call has left nothing else in the database."""

from collections.abc import Iterator
from functools import partial

from ...timers.progress import Progress
from ..audit.times import Times, step_in
from ..environment.services import Services
from ..stuck_work import timers
from .timeline import Event


async def unfinished_steps(services: Services, id: str) -> list[Event]:
    """`id` is a partition key value or the name of a step."""
    records = await timers.read_all(services)
    return [event for progress in records.values() if progress for event in _events(services, progress, id)]


def _events(services: Services, progress: Progress, id: str) -> Iterator[Event]:
    named = step_in(id)
    steps = progress.steps(id) or (progress.steps(named[1]) if named else [])
    waiting = timers.waiting_behind(services, progress, steps)

    for step in steps:
        # The record has a step's present state, but not the time at which that began.
        event = partial(Event, progress.now, progress.name, time_known=False, partition=step.partition)
        if id in (step.partition, step.message_id):
            text = f"{timers.cause_text(step)} The step is {step.message_id}.".lstrip()
            yield event(step.state.value, text, step.message_id, failed=bool(step.cause))

        if behind := waiting.get(step.message_id):
            times = Times(progress.name, step.partition, behind.first, behind.last)
            is_skipped = named is not None and named[0] in step.skipped
            if id == step.partition or (times.includes(id) and not is_skipped):
                yield event("waiting", f"{timers.behind_text(behind)} Step {step.message_id} must finish first.")
