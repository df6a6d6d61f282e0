"""Finds unfinished steps in the timers' records. A step that made no call has left nothing else in the database."""

from collections.abc import Iterator

from ...transports.timers.progress import Progress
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
        if id in (step.partition, step.message_id):
            cause = timers.cause_text(step).rstrip(".")
            text = f"{cause}; step {step.message_id}" if cause else f"step {step.message_id}"
            details = step.began, progress.name, step.state.value, text, step.message_id
            yield Event(*details, failed=bool(cause), partition=step.partition)

        behind = waiting.get(step.message_id)
        if behind and (
            id == step.partition or Times(progress.name, step.partition, behind.first, behind.last).includes(id)
        ):
            text = f"{timers.behind_text(behind)} Step {step.message_id} must finish first."
            yield Event(max(behind.first, step.began), progress.name, "waiting", text, partition=step.partition)
