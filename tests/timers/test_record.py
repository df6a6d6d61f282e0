"""Tests which documents a timer's record writes, and what takes the place of a finished step."""

import pytest

from shared.idempotency import CommitConflict
from shared.stores.memory import MemoryStore
from shared.timers import record as record_module
from shared.timers.cursor import Cursor
from shared.timers.record import Record, State, Step
from shared.timers.timetable import Timetable
from tests.support.gym import MONTHLY, at

FEB, MAR = at(2, 1, 2), at(3, 1, 2)
ANN, BOB, CY = (Step(partition=name, due=FEB, began=FEB, retry_at=FEB) for name in ("ann", "bob", "cy"))


@pytest.fixture
def store(monkeypatch):
    monkeypatch.setattr(record_module, "_STEPS_PER_PAGE", 1)
    return MemoryStore("/memberId")


async def saved(store, *steps):
    record = await Record.read(store, "billing")
    for step in steps:
        record.add(step)
    await record.save()
    return record


def documents(store):
    return store._partitions["billing"]


async def test_a_change_to_a_page_alone_is_stored_and_outdates_other_writers(store):
    record = await saved(store, ANN, BOB)
    other = await Record.read(store, "billing")

    record.replace(BOB, BOB.but(state=State.FAILING))
    await record.save()
    assert (await Record.read(store, "billing")).find("bob", FEB).state is State.FAILING

    other.replace(ANN, None)
    with pytest.raises(CommitConflict):
        await other.save()


async def test_an_emptied_page_is_deleted_and_leaves_the_head(store):
    record = await saved(store, ANN, BOB, CY)

    record.replace(BOB, None)
    await record.save()

    head, page = sorted(documents(store))
    assert (await store.read("billing", head)).body["timer"]["pages"] == [2]
    assert page == f"{head}-2"


async def test_a_page_that_is_emptied_before_it_is_stored_is_never_written(store):
    record = await saved(store, ANN)

    record.add(BOB)
    record.replace(BOB, None)
    await record.save()

    assert len(documents(store)) == 1


@pytest.mark.parametrize(("key", "is_unique"), [("/id", False), ("/memberId", True)])
@pytest.mark.usefixtures("store")
async def test_a_partition_that_holds_only_one_document_gets_no_page(key, is_unique):
    store = MemoryStore(key)
    store.traits = store.traits._replace(has_unique_partition_key=is_unique)

    await saved(store, ANN, BOB, CY)

    assert [len(partition) for partition in store._partitions.values()] == [1]


async def test_an_unchanged_record_is_not_written_again(store):
    record = await saved(store, ANN, BOB)
    etag = record.etag

    await record.save()

    assert record.etag == etag


async def test_a_time_that_has_waited_begins_when_it_takes_the_steps_place(store):
    """Its markers cannot be older than that, so a long wait does not get it held."""
    record = await saved(store, ANN)
    record.head.cursor = cursor = Cursor.starting(Timetable(MONTHLY), at(1, 31))
    for _ in (FEB, MAR):
        cursor.begin("ann", is_complete=True)

    record.move_on(ANN, FEB, at(9, 1))

    assert list(record.steps()) == [Step(partition="ann", due=MAR, began=at(9, 1), retry_at=at(9, 1))]
