"""The commands read a log record's fields, so they do not depend on how its text escapes them."""

import pytest

from shared.idempotency import TransientFailure
from shared.operations.errors import Gaps
from shared.operations.status.message_state import attempts_of

from .test_live import APP, world  # noqa: F401


@pytest.mark.parametrize("id", ["注文😀-1", "a\"]); '\\\u2028\u202e"], ids=["printable", "escaped"])
async def test_a_failing_message_is_found_by_its_id_and_listed_with_its_cause(world, id):  # noqa: F811
    await world.send("queue", id)
    await world.fail("queue", id, TransientFailure("在庫がありません"))

    (problem,) = (await world.listed()).values()
    assert "在庫がありません" in problem.description
    assert [event.what for event in await attempts_of(world.services, {id}, Gaps())] == ["failing"]
