"""One operator discards a message while another resubmits it."""

from contextlib import aclosing
from datetime import timedelta
from unittest.mock import patch

import pytest
from azure.servicebus import ServiceBusMessage

from shared.operations.audit.trail import Audit, find_actions
from shared.operations.environment.services import Services
from shared.operations.environment.target import Target
from shared.operations.errors import ServiceUnavailable
from shared.operations.failed_messages.model import Selection
from shared.operations.failed_messages.repair.discard import Discard
from shared.operations.failed_messages.repair.resubmission import Resubmission
from shared.operations.failed_messages.sources.dead_letters import DeadLetters
from shared.operations.failed_messages.sources.lock_errors import NotOpened
from shared.operations.failed_messages.sources.parked import ParkedEvents
from shared.parking.reading import ParkedRows
from tests.operations.failed_messages.once.test_once_commands import shop, stop  # noqa: F401
from tests.support.hotel import booking
from tests.support.terminal import WHY

STATES = {Discard: "Discarded", Resubmission: "Resubmitted"}
BOTH_ORDERS = pytest.mark.parametrize(("first", "second"), [(Resubmission, Discard), (Discard, Resubmission)])


async def listed_for(services, action, source=ParkedEvents):
    """List the messages now. The returned function acts on them later, and returns all that it has reported."""
    work = action(services=services, source=source(services), audit=await Audit.begin(services, "Checked."))
    messages = await work.source.find(Selection())

    async def run():
        results = []
        try:
            await work.run(messages, results.append)
        except ServiceUnavailable as error:
            results.append(error)
        return str(results)

    return run


def interrupted_by(colleague):
    """Run `colleague` when the next command has opened its batch, and has not yet changed anything."""
    start, waiting = Audit._start, [colleague]

    async def start_later(*arguments):
        if waiting:
            await waiting.pop()()
        return await start(*arguments)

    return patch.object(Audit, "_start", start_later)


async def audited(services):
    return [(each.action, each.outcome) for each in await find_actions(services)]


async def states(services):
    return [each.state for each in await ParkedEvents(services).find(Selection(settled=True))]


@BOTH_ORDERS
async def test_an_event_that_was_settled_after_the_listing_is_left_alone(hotel, first, second):
    await hotel.park(booking("1"), "e1")
    late, early = await listed_for(hotel.services, second), await listed_for(hotel.services, first)
    await early()
    said = await late()
    assert ("UNAVAILABLE" in said, f"Another command has marked it as {STATES[first]}" in said) == (True, True)
    assert await hotel.nights("1") == (first is Resubmission)
    assert await states(hotel.services) == [STATES[first]]
    assert await audited(hotel.services) == [(STATES[first], "succeeded")]


@BOTH_ORDERS
async def test_an_event_in_the_running_batch_is_left_alone(hotel, first, second):
    await hotel.park(booking("1"), "e1")

    async def colleague():
        run = await listed_for(hotel.services, second)
        assert "Another command is resubmitting or discarding it" in await run()

    with interrupted_by(colleague):
        await (await listed_for(hotel.services, first))()
    assert await hotel.nights("1") == (first is Resubmission)
    assert await states(hotel.services) == [STATES[first]]
    assert await audited(hotel.services) == [(STATES[first], "succeeded")]


@BOTH_ORDERS
async def test_a_message_that_once_has_parked_is_left_alone(shop, first, second):  # noqa: F811
    key, _ = await stop(shop, "mail")
    await shop.cli.json("effects", "resolve", key, "mail", "--not-done", *WHY)
    services = Services.of(shop.app, Target("the test", shop.cli.settings))
    try:
        late, early = await listed_for(services, second), await listed_for(services, first)
        await early()
        assert f"Another command has marked it as {STATES[first]}" in await late()
        assert await states(services) == [STATES[first]]
    finally:
        await services.close()
    assert len(await shop.queued("mail")) == (first is Resubmission)


@pytest.mark.parametrize("source", [ParkedEvents, DeadLetters])
@BOTH_ORDERS
async def test_a_command_whose_lock_expired_says_what_became_of_the_message(hotel, monkeypatch, source, first, second):
    monkeypatch.setattr("shared.operations.failed_messages.sources.parked_locks._DURATION", timedelta())
    if source is ParkedEvents:
        await hotel.park(booking("1"), "m")
    else:
        await hotel.dead_letter(ServiceBusMessage(booking("1"), message_id="m"))
    slow, colleague = [await listed_for(hotel.services, each, source) for each in (first, second)]

    async def overtake():
        hotel.bus.advance(301)
        await colleague()

    with interrupted_by(overtake):
        said = await slow()
    truth = "was not discarded" if first is Discard else "was resubmitted or processed"
    outcomes = dict(await audited(hotel.services))
    assert (truth in said, outcomes[STATES[second]]) == (True, "succeeded")
    assert outcomes[STATES[first]].partition(":")[0] == ("unknown" if first is Discard else "succeeded")
    if source is ParkedEvents:
        assert (await states(hotel.services), await hotel.nights("1")) == (["Resubmitted"], 1)
    else:
        assert hotel.counts() == (1, 0)


async def test_an_event_that_fails_again_is_unlocked_and_keeps_its_time(hotel):
    await hotel.park(booking("1", fault="Refused"), "e1")
    before = await ParkedEvents(hotel.services).find(Selection())
    assert "failed again" in await (await listed_for(hotel.services, Resubmission))()
    assert await ParkedEvents(hotel.services).find(Selection()) == before
    await (await listed_for(hotel.services, Discard))()
    assert await states(hotel.services) == ["Discarded"]


async def test_an_event_that_changed_after_the_listing_is_not_locked(hotel):
    await hotel.park(booking("1"), "e1")
    source, table = ParkedEvents(hotel.services), hotel.services.storage.table
    messages = await source.find(Selection())
    [row] = [each async for each in table.list_entities()]
    await table.update_entity({**row, "Description": "Rejected again."})
    async with aclosing(source.open(messages, lock=True)) as batches:
        with pytest.raises(NotOpened, match="changed since it was listed"):
            await anext(batches)


@pytest.mark.parametrize("is_repeated", [True, False])
async def test_a_lost_response_leaves_no_lock_behind(hotel, is_repeated):
    await hotel.park(booking("1"), "e1")
    lock = ParkedRows.lock

    async def lose_response(rows, kept, until):
        locked = await lock(rows, kept, until)
        if until and not is_repeated:
            raise ConnectionResetError
        return await lock(rows, kept, until) if until else locked

    with patch.object(ParkedRows, "lock", lose_response):
        await (await listed_for(hotel.services, Discard))()
    assert await states(hotel.services) == ["Discarded" if is_repeated else None]
    assert [row.locked_until async for row in ParkedRows(hotel.services.storage).all()] == [None]
