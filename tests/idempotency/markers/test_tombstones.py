"""Deleting an entity does not revive the message that created it."""

import pytest

from shared.idempotency import Duplicate, EntityAsMarker, Processed, UnitOfWork
from tests.counter import DAY, Bench, delivery, kinds


@pytest.fixture
def bench():
    return Bench()


async def create(message, work):
    if message.get("read"):
        await work.get(message["id"])
    work.create(message)


async def remove(message, work):
    await work.get(message["id"])
    work.delete(message["id"])


def creating(bench, retention=None):
    placement = EntityAsMarker(lambda each: each.message_id.partition("/")[0], retention)
    return bench.consumer(name="create", handler=create, placement=placement)


def message(message_id="e/1", **fields):
    return delivery({"id": message_id.partition("/")[0], **fields}, message_id=message_id)


async def deleted(first, retention=None):
    bench = Bench()
    await creating(bench, retention).consume(first)
    await bench.consumer(handler=remove).consume(message("e/remove"))
    return bench


async def entity(bench):
    return await UnitOfWork(bench.memory, "1").get("e")


@pytest.mark.parametrize("read", [False, True])
@pytest.mark.parametrize(("retention", "days"), [(None, 30), (DAY, 1)])
async def test_a_copy_is_a_duplicate_until_the_tombstone_expires(read, retention, days):
    first = message(read=read, name="private")
    bench = await deleted(first, retention)
    assert "private" not in str(await bench.memory.read("1", "e"))
    await bench.clock.sleep(days * 86_400 - 5)
    assert isinstance(await creating(bench).consume(first), Duplicate)
    assert kinds(await creating(bench).consume_all([first, message("other")])) == [Duplicate, Processed]
    assert await entity(bench) is None
    assert [each["id"] for each in await UnitOfWork(bench.memory, "1").find()] == ["other"]
    await bench.clock.sleep(10)
    assert await bench.memory.read("1", "e") is None


@pytest.mark.parametrize("read", [False, True])
@pytest.mark.parametrize("neighbours", [0, 1])
@pytest.mark.parametrize("as_marker", [False, True])
async def test_another_message_can_reuse_the_id(read, neighbours, as_marker):
    bench = await deleted(message())
    consumer = creating(bench) if as_marker else bench.consumer(handler=create)
    batch = [message("e/2", read=read), *[message("other")] * neighbours]
    assert kinds(await consumer.consume_all(batch)) == [Processed] * len(batch)
    assert not isinstance(await creating(bench).consume(message()), Processed)
    await bench.clock.sleep(31 * 86_400)
    assert await entity(bench) == {"id": "e", "read": read, "account": "1"}


async def test_an_entity_cannot_expire_before_its_marker_may(bench):
    with pytest.raises(ValueError, match="at least 86400 s"):
        await creating(bench, DAY).consume(message(ttl=60), patience=0)
    await creating(bench, DAY).consume(message(ttl=86_400))
    work = UnitOfWork(bench.memory, "1")
    stored = await work.get("e")
    with pytest.raises(ValueError, match="at least 86400 s"):
        work.replace(stored | {"ttl": 60})
