"""A confirmation changes only what its preview showed, with the choices shown, for every operation and interface.

Each example leaves some items for an operator, previews a change, and lets something happen before it is confirmed.
The audit trail, in which every change is recorded before it is made, tells which items the confirmation has touched.
"""

import asyncio
import random
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from datetime import UTC, datetime

import pytest
from azure.servicebus import ServiceBusMessage

from shared.idempotency import Create, Replace
from shared.operations.audit.trail import find_actions
from shared.operations.stuck_work import outbox
from shared.timers.record import Record
from tests.console.backlog import APP, app, wash
from tests.console.test_console_coverage import parameters_by_command
from tests.operations.environment.test_exported_connections import clean_shell  # noqa: F401
from tests.operations.failed_messages.once.test_poison_queues import POISON, shop  # noqa: F401
from tests.operations.failed_messages.sources.test_reopened_events import post
from tests.operations.stuck_work.test_relist import CLAIMS
from tests.operations.test_lost_connections import result_of
from tests.operations.test_what_was_shown import ask, asking  # noqa: F401
from tests.support.console import console_for
from tests.support.hotel import booking
from tests.support.hotel_failures import reject
from tests.support.hotel_jobs import DUE, TIMER, crash_and_copy, rejected_step
from tests.support.hotel_states import REFUSAL, work

WHY = "Checked."
COLLEAGUE = ("--why", "A colleague.")
FAR_FUTURE = "2100-01-01T00:00:00Z"


@dataclass(frozen=True)
class Item:
    number: int

    @property
    def id(self):
        return f"message-{self.number}"

    @property
    def second_id(self):
        """A queue drops a message whose id it has seen."""
        return f"{self.id}-again"

    @property
    def room(self):
        return f"room-{self.number}"


# Each of these functions lets an item fail, and returns its name. With `again`, a colleague first deals with it.


async def dead_letter(hotel, item, again):
    if again:
        await hotel.cli.json("dead-letters", "discard", item.id, *COLLEAGUE)
    return await reject(hotel, booking(item.room, fault="Refused"), item.second_id if again else item.id)


async def parked_event(hotel, item, again):
    if again:
        await hotel.cli.json("parked", "discard", item.id, *COLLEAGUE)
    await post(hotel, booking(item.room, fault="Refused"), item.id)
    return item.id


async def call_in_doubt(hotel, item, again):
    if again:
        await hotel.cli.json("effects", "resolve", item.id, "charge", "--not-done", *COLLEAGUE)
    await hotel.deliver(booking(item.room, fault="Uncertain"), item.id)
    return item.id


async def unaccounted_call(hotel, item, again):
    if again:
        await hotel.cli.json("effects", "lift", item.id, *COLLEAGUE)
    await hotel.deliver(booking(item.room, fault="Unaccounted"), item.id)
    return item.id


async def stopped_key(hotel, item, again):
    if again:
        await hotel.cli.json("effects", "resolve", item.id, "washing", "--not-done", *COLLEAGUE)
    await crash_and_copy(hotel, app, wash, item.id)


async def blocked_session(hotel, item, again):
    name = f"stays:{item.room}"
    if again:
        await hotel.cli.json("sessions", "unblock", name, *COLLEAGUE)
    body = booking(item.room, fault="Refused")
    async with hotel.services.service_bus().get_queue_sender("stays") as sender:
        await sender.send_messages(
            ServiceBusMessage(body, message_id=item.second_id if again else item.id, session_id=item.room)
        )
    await work(hotel, 1, item.room)
    return name


async def parked_outgoing(hotel, item, again):
    body = {"type": "outbox", "destination": "mail", "message": "kept"}
    parked = {"parked": REFUSAL | {"at": datetime.now(UTC).isoformat()}}
    return await outgoing(hotel, item, body | parked, again)


async def refused_outgoing(hotel, item, again):
    """The relay rewrites a refused message at each try, so only another state makes it another item."""
    body = {"type": "outbox", "destination": "mail", "message": "kept", "unsent": 1}
    return await outgoing(hotel, item, body if again else body | {"refused": REFUSAL}, again)


async def outgoing(hotel, item, body, again):
    id = outbox.OUTBOX_PREFIX + item.id
    write = Replace(id, body, (await hotel.rooms.read(item.room, id)).etag) if again else Create(id, body)
    await hotel.rooms.commit(item.room, [write])
    return item.id


async def timer_step(hotel, item, again):
    if not again:
        return await rejected_step(hotel, item.room)
    record = await Record.read(hotel.rooms, TIMER)
    [step] = record.steps_in(item.room)
    record.replace(step, step.but(cause="Refused: Another cause."))
    await record.save()
    return item.room


@dataclass(frozen=True)
class Operation:
    command: str
    fail: Callable[..., Awaitable[str | None]]
    words: tuple[str, ...] = ()
    form: tuple[tuple[str, str], ...] = ()
    most_names: int = 3
    """With 0, the other words select all items."""


ALL = {"words": ("--all",), "form": (("listed", "yes"),), "most_names": 0}
OPERATIONS = [
    *(
        Operation(f"{section} {verb}", fail, **selection)
        for section, fail in (("dead-letters", dead_letter), ("parked", parked_event))
        for verb, selection in (("resubmit", ALL), ("discard", ALL), ("discard", {}))
    ),
    Operation(
        "effects resolve", call_in_doubt, ("charge", "--not-done"), (("effect", "charge"), ("answer", "not-done"))
    ),
    Operation("effects lift", unaccounted_call),
    Operation("effects close", unaccounted_call, most_names=1),
    Operation(
        "effects release",
        stopped_key,
        ("washing", FAR_FUTURE),
        (("function", "washing"), ("time", FAR_FUTURE), ("listed", "yes")),
        most_names=0,
    ),
    Operation("sessions unblock", blocked_session, most_names=1),
    Operation("sessions repair", blocked_session, ("--without", "{id}"), (("without", "{id}"),), most_names=1),
    Operation("outbox send", parked_outgoing),
    Operation("outbox send", parked_outgoing, **ALL),
    Operation("outbox discard", parked_outgoing, most_names=1),
    Operation("outbox give-up", refused_outgoing, most_names=1),
    Operation("timers retry", timer_step, (TIMER,), (("name", TIMER),), most_names=0),
    Operation("timers skip", timer_step, (TIMER, "--time", DUE), (("name", TIMER), ("time", DUE)), most_names=0),
]
NEW_ITEM, FAILS_AGAIN, OTHER_CHOICE = "a new item", "fails again", "another choice"
SITUATIONS = [
    ("terminal", NEW_ITEM),
    ("terminal", FAILS_AGAIN),
    *(("console", event) for event in (NEW_ITEM, FAILS_AGAIN, OTHER_CHOICE)),
]


def test_every_change_has_an_example():
    changing = {name for name, options in parameters_by_command().items() if {"--why", "--dry-run"} <= options.keys()}
    without_preview = {"replay"}  # It changes no listed item.
    with_own_test = {"effects relist"}

    assert changing - without_preview - with_own_test == {operation.command for operation in OPERATIONS}


@pytest.mark.parametrize(("interface", "event"), SITUATIONS)
@pytest.mark.parametrize("operation", OPERATIONS, ids=lambda each: f"{each.command}{' all' * (not each.most_names)}")
async def test_a_confirmation_changes_only_what_it_showed(hotel, ask, request, operation, interface, event):  # noqa: F811
    chance = random.Random(request.node.name)  # noqa: S311
    items = [Item(number) for number in range(chance.randint(1, 3))]
    names = {item: await operation.fail(hotel, item, False) for item in items}
    shown = (
        chance.sample(items, min(len(items), chance.randint(1, operation.most_names)))
        if operation.most_names
        else items
    )
    selected = [names[item] for item in shown] if operation.most_names else []
    affected = chance.choice(shown) if event == FAILS_AGAIN else Item(len(items))

    async def meanwhile():
        if event != OTHER_CHOICE:
            await operation.fail(hotel, affected, event == FAILS_AGAIN)

    if interface == "terminal":
        words = (
            *operation.command.split(),
            *selected,
            *(word.format(id=shown[0].id) for word in operation.words),
            "--why",
            WHY,
        )
        await ask(*words, meanwhile=meanwhile, app=APP)
    else:
        async with console_for(hotel.services) as console:
            form = {"name": selected} | {name: value.format(id=shown[0].id) for name, value in operation.form}
            preview = await console.post(f"/{operation.command.replace(' ', '/')}", **form)
            await meanwhile()
            await result_of(console, preview, accept=["duplicate"] if event == OTHER_CHOICE else [])

    actions = [action for action in await find_actions(hotel.services) if action.why == WHY]
    changed = {item for item in {*items, affected} if any(each.concerns({item.id, item.room}) for each in actions)}
    if event == OTHER_CHOICE or (event == NEW_ITEM and operation.fail is timer_step):  # A timer is one item.
        assert changed == set()
    elif event == NEW_ITEM:
        assert changed == set(shown)
    else:
        assert changed <= set(shown) - {affected}


async def test_an_answer_relists_no_claim_that_was_not_shown(hotel, ask):  # noqa: F811
    async def store_old_claim(room="ambiguous"):
        claim = CLAIMS[room]
        await hotel.rooms.commit(room, [Create(claim["id"], claim, ttl=claim["ttl"])])

    await store_old_claim("charged")

    ran = await ask("effects", "relist", "--why", WHY, meanwhile=store_old_claim, app=APP)

    assert "this is the new preview" in ran.err
    assert await find_actions(hotel.services) == []


@pytest.mark.parametrize("count", [2, 33], ids=["all shown", "too many to show"])
async def test_an_answer_covers_a_poison_queue_but_for_later_messages(shop, tmp_path, monkeypatch, count):  # noqa: F811
    shop.poison(*range(count))

    async def fail_later():
        await asyncio.sleep(5)  # Times are in whole seconds, and the command connects before it reads the clock.
        shop.poison(count)

    words = ("dead-letters", "discard", "--consumer", POISON, "--why", WHY)
    await asking(shop, tmp_path, monkeypatch)(*words, meanwhile=fail_later, app="label_shop:app")

    assert shop.length() == 1
