"""A command with several names can be finished after Ctrl-C, advises nothing harmful, and looks its ids up together."""

import asyncio
import shlex
from dataclasses import replace
from unittest.mock import Mock, patch

import pytest
from azure.servicebus import ServiceBusMessage

from shared.idempotency import Done
from shared.idempotency.ordering.session_changes import clear
from shared.operations.audit.trail import Audit
from shared.operations.changes.driver import Attempt
from shared.operations.changes.items import ChangeItems, resolving
from shared.operations.environment.cosmos_queries import CosmosQueries
from shared.operations.errors import InvalidRequest, Misconfigured
from shared.operations.failed_messages.sources import dead_letters
from shared.operations.risks import Risks
from shared.operations.stuck_work import effects, outbox
from shared.operations.stuck_work.sessions import repair as session_repair
from tests.support.hotel import booking
from tests.support.hotel_failures import leases_ended  # noqa: F401
from tests.support.terminal import WHY, run

IDS = ("m1", "m2", "m3", "m4")


async def fail(hotel, fault, ids=IDS):
    for id in ids:
        await hotel.deliver(booking(f"room of {id}", fault=fault), id)
    return ids


async def park_outgoing(hotel):
    for id in IDS:
        await hotel.deliver(booking("1", confirm=True), id)
    with patch.object(outbox, "_LATE_AFTER", -outbox._LATE_AFTER):
        names = [item.name for item in await outbox.find(hotel.services)]
        for name in names:
            await hotel.cli.json("outbox", "give-up", name, *WHY)
    return names


async def run_printed(text):
    """Run the command with which `text` ends."""
    _, *words = shlex.split(text.partition("run: ")[2].splitlines()[0])
    return await run(*words)


async def changes(hotel, action):
    """Return the subject of each successful change."""
    actions = (await hotel.cli.json("audit", "list"))["actions"]
    return [each["subject"] for each in actions if (each["action"], each["outcome"]) == (action, "succeeded")]


@pytest.mark.parametrize(
    ("arrange", "command", "after_names"),
    [
        (lambda hotel: fail(hotel, "Uncertain"), ("effects", "resolve"), ("charge", "--not-done")),
        (lambda hotel: fail(hotel, "Unaccounted"), ("effects", "lift"), ()),
        (park_outgoing, ("outbox", "send"), ()),
    ],
    ids=["resolve", "lift", "send"],
)
async def test_after_an_interruption_the_second_run_changes_the_others(
    hotel, monkeypatch, arrange, command, after_names
):
    words = (*command, *await arrange(hotel), *after_names, *WHY)
    with monkeypatch.context() as interrupting:
        interrupting.setattr(
            "shared.cli.subcommands.pending.subject", Mock(side_effect=["The first", KeyboardInterrupt])
        )
        assert (await hotel.cli(*words)).code == 3
    assert len(await changes(hotel, command[1])) == 2

    again = await hotel.cli.json(*words)
    assert (len(again["finished_earlier"]), again["count"]) == (2, 2)
    changed = await changes(hotel, command[1])
    assert len(changed) == len(set(changed)) == 4


@pytest.mark.parametrize("action", ["resubmit", "discard"])
@pytest.mark.parametrize("section", ["dead-letters", "parked"])
async def test_a_command_on_failed_messages_passes_over_those_that_its_first_run_has_handled(hotel, section, action):
    if section == "parked":
        names = [await hotel.park(booking("1"), id) for id in IDS]
    else:
        await hotel.dead_letter(*(ServiceBusMessage(booking("1"), message_id=id) for id in IDS))
        names = [f"bookings:{number}" for number in range(1, 5)]
    options = ["--beyond-retention"] if action == "resubmit" else []

    await hotel.cli.json(section, action, *names[:2], *options, *WHY)
    await hotel.cli(section, action, *names, *options, *WHY)
    assert (await hotel.cli.json(section, "list"))["messages"] == []
    assert await hotel.nights("1") + hotel.counts()[0] == (4 if action == "resubmit" else 0)


async def test_an_interrupted_repair_by_message_ids_prints_the_names_of_its_sessions(hotel, monkeypatch):
    for id in IDS[:2]:
        await hotel.deliver(booking("1", fault="Refused"), id, "stays", session_id=f"visit-{id}")

    async def open_one_and_interrupt(self, show):
        await clear(self._services.runtime.stores["rooms"], self._address)
        asyncio.current_task().cancel()  # as Ctrl-C does
        await asyncio.sleep(0)

    with monkeypatch.context() as interrupting:
        interrupting.setattr(session_repair._SessionRepair, "follow", open_one_and_interrupt)
        interrupted = await hotel.cli("sessions", "repair", *IDS[:2], *WHY)
    assert (await hotel.cli("sessions", "repair", *IDS[:2], *WHY)).code == 2

    monkeypatch.setattr(session_repair, "_MAX_STALL", 0)
    finished = await run_printed(interrupted.err)
    assert "stays:1/visit-m1: The session is already open." in finished.out
    assert "stays:1/visit-m2: 0 resubmitted. The session still waits for 1." in finished.out


@pytest.mark.usefixtures("leases_ended")
async def test_the_error_names_every_invalid_name_and_its_command_keeps_their_results(hotel):
    await fail(hotel, "Uncertain")
    for id in IDS[:2]:
        await hotel.cli.json("effects", "resolve", id, "charge", "--done", f'{{"chargeId": "{id}"}}', *WHY)

    refused = await hotel.cli("effects", "resolve", *IDS, "m8", "m9", "charge", "--not-done", *WHY)
    assert "m1, m2: Call charge is already recorded as done. m8, m9: It was not found" in refused.err
    assert "correct" not in refused.err
    assert len(await changes(hotel, "resolve")) == 2

    assert (await run_printed(refused.err)).code == 0
    items = (await hotel.cli.json("effects", "list", code=1))["items"]
    done = [call["result"] for item in items for call in item["calls"] if call["state"] == "done"]
    assert sorted(result["chargeId"] for result in done) == ["m1", "m2"]
    assert len(await changes(hotel, "resolve")) == 4


async def test_the_printed_command_of_a_dry_run_is_a_dry_run(hotel):
    await fail(hotel, "Unaccounted")
    refused = await hotel.cli("effects", "lift", *IDS, "m9", "--dry-run", *WHY)
    assert (await run_printed(refused.err)).out.count("would be allowed") == 4
    assert await changes(hotel, "lift") == []


async def test_a_call_that_another_operator_resolves_meanwhile_gets_no_advice_to_correct(hotel):
    await fail(hotel, "Uncertain")
    audit = await Audit.begin(hotel.services, WHY[1])

    operation = resolving(hotel.services, "charge", None)

    async def with_a_colleague(services, name, audit, **options):
        changed = await operation.change(services, name, audit, **options)
        if audit:
            await effects.resolve(services, "m2", audit, effect="charge", result=Done({"chargeId": "2"}))
        return changed

    change = ChangeItems(replace(operation, change=with_a_colleague), IDS)
    with pytest.raises(InvalidRequest, match=r"already recorded as done\.$"):
        await change.run(Attempt(hotel.services, Risks(), audit))


async def test_a_missing_role_is_not_blamed_on_the_names(hotel, monkeypatch):
    denied = Mock(side_effect=Misconfigured("Cosmos DB denied access."))
    monkeypatch.setattr(CosmosQueries, "by_id", denied)
    ran = await hotel.cli("effects", "lift", *IDS, *WHY)
    assert (ran.code, ran.err, denied.call_count) == (2, "Error: Cosmos DB denied access.\n", 1)


@pytest.mark.parametrize("count", [10, 100])
@pytest.mark.parametrize("section", ["effects", "sessions"])
async def test_the_dead_letters_are_read_once_for_all_ids(hotel, monkeypatch, section, count):
    ids = [f"m{number}" for number in range(count)]
    for id in ids:
        fault, consumer = ("Declined", "bookings") if section == "effects" else ("Refused", "stays")
        await hotel.deliver(booking(f"room of {id}", fault=fault), id, consumer)
    await hotel.dead_letter(*(ServiceBusMessage(booking(f"room of {id}"), message_id=id) for id in ids))

    read, opened = [], dead_letters._Queue.opened
    monkeypatch.setattr(dead_letters._Queue, "opened", lambda *arguments: read.append(1) or opened(*arguments))
    if section == "effects":
        assert (await hotel.cli.json("effects", "lift", *ids, *WHY))["count"] == count
    else:
        assert len((await hotel.cli.json("sessions", "repair", *ids, "--dry-run", code=1))["results"]) == count
    assert len(read) == count
