"""`status` says how long a strict version can wait, whatever the consumer's time limit is."""

from dataclasses import replace
from datetime import timedelta

import pytest

from shared.idempotency import Holding, TransientFailure, Versions
from tests.support.consumers import changed_consumer

from .test_live import APP, delivery, world  # noqa: F401


@pytest.mark.parametrize(("longest", "shown"), [(timedelta.resolution, "0 s"), (timedelta.max, "1000000000 d")])
async def test_an_early_version_is_listed_with_the_smallest_and_largest_limit(world, longest, shown):  # noqa: F811
    consumers = world.services.consumers
    consumer = consumers["queue"].consumer
    strict = changed_consumer(consumer, versions=Versions(lambda _: 2, entity=lambda _: "stay", strict=True))
    with pytest.raises(TransientFailure) as early:
        await strict.consume(delivery("m"), retry_budget=0)
    await world.send("queue")
    await world.fail("queue", error=early.value)

    consumers["queue"] = replace(consumers["queue"], consumer=replace(consumer, holding=Holding(longest=longest)))
    (problem,) = (await world.listed()).values()

    assert f"once it has waited for {shown}" in problem.next_step.advice
