"""Tests the handlers in docs/ordering.md with concurrent messages."""

import asyncio

import pytest

from shared.idempotency import Reason
from shared.testing import Harness

from .pages import load


@pytest.mark.parametrize(("source", "id", "field"), [("odometers", "odometer", "km"), ("parts", "part-p", "wear")])
async def test_the_newest_version_wins(source, id, field):
    harness = Harness(load("ordering.md").app)
    messages = [{"vin": "v", "part": "p", "revision": n, field: n} for n in (2, 3, 3, 1)]
    await asyncio.gather(*(harness.send(source, each, message_id=f"m{each['revision']}") for each in messages))
    assert (await harness.get("vehicles", "v", id))[field] == 3


async def test_each_part_has_its_own_version():
    harness = Harness(load("ordering.md").app)
    for part, revision in [("brakes", 40), ("tyres", 3), ("tyres", 2)]:
        await harness.send("parts", {"vin": "v", "part": part, "revision": revision, "wear": revision})
    assert [(await harness.get("vehicles", "v", f"part-{part}"))["wear"] for part in ("brakes", "tyres")] == [40, 3]


async def test_steps_are_applied_once_and_stop_at_an_unreadable_one():
    harness = Harness(load("ordering.md").app)
    for n, body in enumerate([{"step": "lift"}, {"step": "weld"}, b"{", {"step": "paint"}]):
        await asyncio.gather(*(harness.send("repairs", body, message_id=f"m{n}", session_id="v") for _ in range(2)))
    assert (await harness.get("vehicles", "v", "repair"))["steps"] == ["lift", "weld"]
    assert {each.reason for each in harness.rejected()} == {Reason.MALFORMED, Reason.BLOCKED}
