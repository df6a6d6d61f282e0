"""Runs seeds, and explains a failing one by the smallest scenario and schedule that still fail."""

import traceback

from shared.testing.choices import Choices, seeded
from shared.testing.shrink import shortest
from tests.effect_bench import run_virtually

from .programs import draw
from .world import World

_LONGEST_LINE = 200


def run_seed(seed: int) -> tuple[World, Exception | None]:
    """One scenario under one schedule, and what went wrong."""
    return _run(*_choices(seed))


def summarize(seed: int) -> tuple[set[str], str | None]:
    """The faults and outcomes that a seed reaches, and its violation."""
    world, failure = run_seed(seed)
    reached = {*world.services.faults, *(end for _, end, _, _ in world.history.outcomes)}
    return reached, repr(failure)[:_LONGEST_LINE] if failure else None


def explain(seed: int) -> str:
    """The shrunk scenario of a failing seed, its requests, and the violation."""
    plan, schedule = _choices(seed)
    _run(plan, schedule)
    small = shortest(plan.short, schedule.short, lambda *each: bool(_run(*map(Choices, each))[1]))
    world, failure = _run(*map(Choices, small))
    steps = [f"{at:9.4f} {' '.join(map(_brief, words))}"[:_LONGEST_LINE] for at, *words in world.services.log]
    replay = f"Replay: python -m tests.simulation.generated --seed {seed} --schedules 1"
    return "\n".join([str(world.scenario), *steps, "".join(traceback.format_exception(failure, limit=-2)), replay])


def _choices(seed):
    return Choices(random=seeded("scenario", seed)), Choices(random=seeded("schedule", seed))


def _run(plan, schedule):
    world = World(draw(plan), schedule)
    try:
        run_virtually(world.run())
    except Exception as failure:  # noqa: BLE001 - an exception that escapes the library is a finding too
        return world, failure
    return world, None


def _brief(value):
    if isinstance(value, list | tuple):
        return ", ".join(map(_brief, value))
    body = getattr(value, "body", None)
    if isinstance(body, dict) and (marker := body.get("marker")):
        return f"{'claim' if 'claim' in marker else 'marker'} {marker['messageId']} {list(marker.get('effects', ()))}"
    if isinstance(body, bytes):
        return body.decode()
    return f"{type(value).__name__} {value.id[:12]}" if hasattr(value, "id") else str(value)
