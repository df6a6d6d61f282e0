"""An operator who replays an archive of one session, in which the entries have no session id."""

import asyncio
from dataclasses import replace
from itertools import takewhile

from shared.idempotency import Rejected, TransientFailure
from shared.transports.event_formats.cloud_events import deliveries_in

from .database import Connection
from .independence import MAY_BLOCK_PARTITION

WITHOUT_DEAD_LETTER = "replayed a finished message into a list"
"""An invalid entry is rejected even if its correction was applied. It then blocks the partition, as in 0.10.0."""


async def replay(world, after):
    await asyncio.sleep(after)
    session = world.random.choice(list(world.steps))
    steps = takewhile(_can_be_recognised, world.steps[session])
    steps = [step for step in steps if not world.producers.is_taken_for_correction(step)]
    for step in steps:
        step.is_replayed = True
    messages = {id(step.first_delivery): step.first_delivery for step in steps}.values()
    entries = [entry for message in messages for entry in deliveries_in(replace(message, session_id=None), None)]

    MAY_BLOCK_PARTITION.set(True)
    try:
        outcomes = await world.app.consumer(Connection(world).store()).consume_all(entries, retry_budget=600)
    except TransientFailure as failure:
        if not failure.missing_versions:
            raise
        world.reached.add(WITHOUT_DEAD_LETTER)  # A second early version has used up the replay's time.
        return
    world.note("replayed", session, [getattr(outcome, "reason", type(outcome).__name__) for outcome in outcomes])
    world.reached.add("replayed")

    rejected = [entry for entry, outcome in zip(entries, outcomes, strict=True) if isinstance(outcome, Rejected)]
    if not all(world.step_of(entry).is_due for entry in rejected):
        world.reached.add(WITHOUT_DEAD_LETTER)


def _can_be_recognised(step):
    """A message without an id of its own is not recognised as a copy, so the archive ends before it.

    It also ends before a version that has not been sent yet.
    """
    return step.fault not in ("no id", "reused id") and step.first_delivery is not None
