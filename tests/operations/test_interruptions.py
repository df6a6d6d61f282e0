"""A bulk action that loses its connection at any step reports and audits what really happened to each item."""

import json
from datetime import UTC, datetime

import pytest
from azure.servicebus import ServiceBusMessage
from azure.servicebus.aio import ServiceBusReceiver, ServiceBusSender

from shared.idempotency import TransientFailure
from shared.operations.audit import trail
from shared.operations.audit.trail import find_actions
from shared.operations.environment.services import Services
from shared.operations.errors import ServiceUnavailable
from shared.operations.failed_messages.sources import dead_letters
from shared.operations.failed_messages.sources.parked_locks import ParkedLock
from shared.stores.cosmos import CosmosStore
from tests.support.console import console  # noqa: F401
from tests.support.hotel import booking
from tests.support.hotel_failures import reject
from tests.support.hotel_sessions import block, fix
from tests.support.terminal import WHY

IDS = [f"m{number}" for number in range(5)]
SHUT_DOWN = ValueError("The handler has already been shutdown.")
OFFLINE = ServiceUnavailable("The network is down.")


def fail(patches, owner, method, error, *, at, takes_effect=False):
    """Make the call with the number `at` and all later ones fail. With `error=None`, they are lost silently."""
    original = getattr(owner, method)
    calls = []

    async def failing(*arguments, **options):
        calls.append(method)
        number = len(calls)
        if number < at:
            return await original(*arguments, **options)
        if number == at and takes_effect:
            await original(*arguments, **options)
        if error:
            raise error
        return None

    patches.setattr(owner, method, failing)


STEPS = {
    "receiving": (ServiceBusReceiver, "receive_messages", SHUT_DOWN, 2, False),
    "the first audit write": (Services, "write_row", OFFLINE, 1, False),
    "a later audit write": (Services, "write_row", OFFLINE, 3, False),
    "a send": (ServiceBusSender, "send_messages", ConnectionError("Reset."), 2, False),
    "a send's response": (ServiceBusSender, "send_messages", ConnectionError("Reset."), 2, True),
    "a removal": (ServiceBusReceiver, "complete_message", SHUT_DOWN, 4, False),
    "a removal's response": (ServiceBusReceiver, "complete_message", SHUT_DOWN, 4, True),
    "a removal, silently": (ServiceBusReceiver, "complete_message", None, 4, False),
}
CASES = [
    *(("resubmit", step) for step in STEPS if "silently" not in step),
    *(("discard", step) for step in STEPS if "send" not in step),
]


@pytest.fixture
async def failed(hotel, monkeypatch):
    monkeypatch.setattr(dead_letters, "_PAGE", 2)
    await hotel.dead_letter(*(ServiceBusMessage(booking(id), message_id=id) for id in IDS))
    return {f"bookings:{number}": id for number, id in enumerate(IDS, 1)}


async def changed_ids(hotel, action):
    if action == "resubmit":
        return sorted(json.loads(b"".join(message.body))["room"] for message in await hotel.queued())
    listed = {message["message_id"] for message in (await hotel.cli.json("dead-letters", "list"))["messages"]}
    return sorted({*IDS} - listed)


@pytest.mark.parametrize(("action", "step"), CASES)
async def test_each_outcome_is_true_or_unknown_and_a_second_run_finishes(hotel, failed, monkeypatch, action, step):
    owner, method, error, at, takes_effect = STEPS[step]
    with monkeypatch.context() as patches:
        fail(patches, owner, method, error, at=at, takes_effect=takes_effect)
        report = await hotel.cli.json("dead-letters", action, "--all", *WHY, code=3)

    changed = await changed_ids(hotel, action)
    printed = {failed[result["name"]]: result["outcome"] for result in report["results"]}
    audited = {entry.message_id: entry.outcome.partition(":")[0] for entry in await find_actions(hotel.services)}
    done = "resubmitted" if action == "resubmit" else "discarded"
    for id in IDS:
        assert printed.get(id) in ((done, "unknown") if id in changed else (None, "unavailable", "unknown"))
        assert audited.get(id) in (("succeeded", "unknown") if id in changed else (None, "failed", "unknown"))
    assert "removal" not in step or list(audited.values()).count("succeeded") >= 3

    hotel.bus.advance(61)
    await hotel.cli.json("dead-letters", action, "--all", *WHY)
    assert (await changed_ids(hotel, action), hotel.counts()[1]) == (IDS, 0)


async def test_the_console_lists_what_an_interrupted_action_has_done(hotel, failed, console, monkeypatch):  # noqa: F811
    preview = await console.post("/dead-letters/discard", listed="yes")
    fail(monkeypatch, ServiceBusReceiver, "complete_message", SHUT_DOWN, at=4)

    page = await console.confirm(preview, 503)

    assert ("3 discarded, 1 unavailable" in page, "before it got to them: 1." in page) == (True, True)


async def test_a_parked_event_whose_row_may_have_been_settled_is_unknown(hotel, monkeypatch):
    for id in ("e1", "e2"):
        await hotel.park(booking("1"), id)
    fail(monkeypatch, ParkedLock, "settle", OFFLINE, at=2, takes_effect=True)

    report = await hotel.cli.json("parked", "discard", "--all", *WHY, code=3)

    assert report["counts"] == {"discarded": 1, "unknown": 1}
    assert sorted(entry.outcome[:7] for entry in await find_actions(hotel.services)) == ["succeed", "unknown"]


async def test_an_interrupted_repair_names_the_copies_that_may_have_been_sent(hotel, monkeypatch):
    await block(hotel, 2, "stays")
    await fix(hotel)
    fail(monkeypatch, ServiceBusSender, "send_messages", ConnectionError("Reset."), at=1, takes_effect=True)

    report = await hotel.cli.json("sessions", "repair", "stays:1", *WHY, code=3)

    assert "stays:1, stays:2" in report["notes"][0]
    assert [entry.outcome[:7] for entry in await find_actions(hotel.services)] == ["unknown"] * 2


async def test_a_resolution_whose_response_is_lost_is_not_denied(hotel, monkeypatch):
    await reject(hotel, booking("1", fault="Uncertain"))
    fail(monkeypatch, CosmosStore, "commit", TransientFailure("Reset."), at=1, takes_effect=True)

    ran = await hotel.cli("effects", "resolve", "m", "charge", "--not-done", *WHY)

    assert (ran.code, "may or may not have been changed" in ran.err) == (3, True)
    assert [entry.outcome[:7] for entry in await find_actions(hotel.services)] == ["unknown"]


async def test_a_lost_audit_outcome_hides_no_result(hotel, monkeypatch):
    await hotel.dead_letter(ServiceBusMessage(booking("1"), message_id="m"))
    with monkeypatch.context() as patches:
        fail(patches, Services, "write_row", OFFLINE, at=2)
        report = await hotel.cli.json("dead-letters", "resubmit", "--all", *WHY)

    assert (report["counts"], len(report["warnings"])) == ({"resubmitted": 1}, 1)
    assert [entry.outcome[:7] for entry in await find_actions(hotel.services)] == ["unknown"]


async def test_an_error_that_an_earlier_release_recorded_as_a_failure_is_read_as_unknown(hotel):
    row = {"PartitionKey": "20260101T000000Z-a", "RowKey": "1", "At": datetime.now(UTC), "Who": "Ann", "Why": "Old."}
    row |= {"Action": "Discarded", "Subjects": '[["q:1", "a"], ["q:2", "b"]]'}
    await hotel.services.write_row(trail.TABLE, row | {"Outcome": "failed: Timeout", "Failed": '["q:2"]'})

    assert [entry.outcome for entry in await find_actions(hotel.services)] == ["unknown: Timeout", "failed"]


async def test_a_long_list_does_not_hide_that_discarded_messages_were_applied(hotel, failed, monkeypatch):
    monkeypatch.setattr("shared.cli.subcommands.failed_messages._DETAILED", 2)
    await hotel.deliver(booking("m3"), "m3")

    for options in (["--dry-run"], WHY):
        ran = await hotel.cli("dead-letters", "discard", "--all", *options)
        assert "bookings:4: It has already been processed" in ran.out


async def test_large_messages_are_discarded_a_few_at_a_time(hotel, monkeypatch):
    monkeypatch.setattr(dead_letters, "_PAGE_BYTES", 1_500)
    await hotel.dead_letter(*(ServiceBusMessage(b"x" * 1_000, message_id=id) for id in IDS))

    await hotel.cli.json("dead-letters", "discard", "--all", *WHY)

    assert len({entry.originals_key for entry in await find_actions(hotel.services)}) == 3
