"""With a limit lowered and the item that matters beyond it, a command finds that item or says what it left out."""

import html
import shlex
from datetime import UTC, datetime, timedelta

import pytest
from azure.servicebus import ServiceBusMessage

from shared.idempotency import Create, DeduplicationKey
from tests.support.console import console_for
from tests.support.hotel import booking
from tests.support.hotel_failures import leases_ended, reject  # noqa: F401
from tests.support.terminal import WHY

KEY = DeduplicationKey("bookings", "bookings", ("m",)).digest
CALLER = "http/desk/principal:someone"


async def in_three_partitions(hotel):
    for room in "123":
        await hotel.deliver(booking(room), "m")


async def dead_letter_of_the_last_partition(hotel):
    await in_three_partitions(hotel)
    await hotel.dead_letter(ServiceBusMessage(booking("3"), message_id="m"))


async def call_of_the_last_partition(hotel):
    await in_three_partitions(hotel)
    await hotel.deliver(booking("4", fault="Unaccounted"), "m")


async def old_request(hotel):
    await hotel.deliver(booking("1", fault="Unaccounted"), "old", "desk", source=CALLER)
    hotel.cosmos.clock.advance(5)
    await in_three_partitions(hotel)


async def old_and_new_request(hotel):
    await old_request(hotel)
    hotel.cosmos.clock.advance(5)
    await hotel.deliver(booking("9"), "old", "desk", source=CALLER)


async def call_behind_harmless_claims(hotel):
    """The last claim has a call in doubt, but reconciliation has not stopped it yet, so all have one state."""
    await hotel.deliver(booking("1", fault="Uncertain"), "m")
    body = (await hotel.rooms.read("1", f"marker-{KEY}")).body
    marker = body["marker"]
    claim = marker["claim"] | {"refusal": None}
    for number, effects in enumerate([{}, {}, {}, marker["effects"]], start=2):
        copy = body | {"room": str(number), "marker": marker | {"claim": claim, "effects": effects}, "claimedUntil": 1}
        await hotel.rooms.commit(str(number), [Create(body["id"], copy)])


async def three_dead_letters(hotel):
    for room in "123":
        await reject(hotel, booking(room, fault="Unaccounted"), f"m{room}")


async def three_invalid_messages(hotel):
    for room in "123":
        await reject(hotel, booking(room, nights="many"), f"m{room}")


async def three_audit_rows(hotel):
    await three_dead_letters(hotel)
    for number in "123":
        await hotel.cli.json("dead-letters", "discard", f"bookings:{number}", *WHY)


async def three_parked_events(hotel):
    for room in "123":
        await hotel.park(booking(room), f"e{room}")


async def three_blocked_sessions(hotel):
    for room in "123":
        await hotel.deliver(booking(room, fault="Refused"), f"m{room}", "stays", session_id=room)


async def three_gaps(hotel):
    messages = [ServiceBusMessage(booking(room), message_id=f"m{room}", session_id=room) for room in "123"]
    await hotel.dead_letter(*messages, queue="stays")


async def only_scheduled_messages(hotel):
    async with hotel.services.service_bus().get_queue_sender("bookings") as sender:
        later = datetime.now(UTC) + timedelta(days=1)
        await sender.send_messages(ServiceBusMessage(booking("1"), scheduled_enqueue_time_utc=later))


async def published_message(hotel):
    await hotel.deliver(booking("1", confirm=True), "m")


QUERIES = {"environment.cosmos_queries.MAX_RESULTS": 2, "environment.cosmos_queries._PAGE": 1}
DEAD_LETTERS = {"search.resolver._MAX_DEAD_LETTERS": 1, "failed_messages.sources.dead_letters._PAGE": 1}
AUDIT_ROWS = {"search.resolver._MAX_AUDIT_ROWS": 1}
MARKERS = {"search.markers._MAX_DOCUMENTS": 2}
UNINDEXED = {"search.markers._MAX_UNINDEXED": 1}
EXAMINED = {"status.report.MAX_EXAMINED": 2}
BODIES = {"failed_messages.sources.parked._SEARCHED_BODIES": 1}

# A row has the limits, the state, the request, and a text of its result.
ROWS = [
    (QUERIES | EXAMINED, call_behind_harmless_claims, "status", f"effects resolve {KEY}:5 charge"),
    (QUERIES, call_behind_harmless_claims, "effects list --limit 0", "Showing 0 of 5."),
    (QUERIES, three_blocked_sessions, "sessions list --limit 0", "Showing 0 of 3."),
    (QUERIES, three_blocked_sessions, "sessions unblock stays:3 --dry-run", "partition 3"),
    (QUERIES | MARKERS, call_of_the_last_partition, "effects lift m --dry-run", "partition 4"),
    (QUERIES | MARKERS, call_of_the_last_partition, f"effects lift {KEY} --dry-run", "partition 4"),
    (MARKERS, call_of_the_last_partition, f"explain {KEY}:4", "4 Unaccounted"),
    (MARKERS, dead_letter_of_the_last_partition, "explain bookings:1", "3 processed"),
    (MARKERS, in_three_partitions, "explain m", "Only 2 related messages were followed."),
    ({"search.markers.MAX_RESULTS": 2}, in_three_partitions, "explain m", "Only 2 documents of rooms"),
    (UNINDEXED, old_request, "effects lift old --dry-run", "partition 1"),
    (UNINDEXED, old_and_new_request, "explain old", "searched in the newest 1 documents"),
    (DEAD_LETTERS, three_dead_letters, "explain bookings:3", "3 dead-lettered"),
    (DEAD_LETTERS, three_dead_letters, "explain m3", "Only the first 1 dead-lettered messages"),
    (AUDIT_ROWS, three_audit_rows, "effects lift bookings:3 --dry-run", "partition 3"),
    (AUDIT_ROWS, three_audit_rows, "explain m3", "Only 1 recent audit rows were searched."),
    (AUDIT_ROWS, three_audit_rows, "audit show m3", "Discarded bookings:3"),
    (BODIES, three_parked_events, "explain e1", "1 parked Refused"),
    (EXAMINED, three_invalid_messages, "status", "The newest 1 were not examined"),
    ({"status.report.MAX_NAMED_SESSIONS": 2}, three_gaps, "status", "More sessions have gaps."),
    ({"status.queues._MAX_SKIPPED": 1}, only_scheduled_messages, "status", "bookings: its first 1 messages"),
    ({"search.markers._SHOWN_DOCUMENTS": 2}, in_three_partitions, "explain m", "of only 2 partitions are listed"),
    ({"search.markers._MAX_DEPTH": 1}, published_message, "explain m", "Published messages were followed for 0"),
    ({"search.resolver._MAX_STEPS": 1}, three_audit_rows, "explain bookings:3", "records were followed for 1 steps"),
    ({"status.message_state._MAX_IDS": 1}, in_three_partitions, "explain m", "searched for only 1 ids"),
    (
        {"cli.subcommands.failed_messages._DETAILED": 2},
        three_dead_letters,
        "dead-letters resubmit --all --dry-run",
        "2 of the 3",
    ),
    ({"console.pages._MAX_AUDIT_ROWS": 1}, three_audit_rows, "GET /audit", "Only 1 recent audit rows were searched."),
    ({"console.pages._ROWS": 2}, three_dead_letters, "GET /effects", "Page 1 of 2"),
    ({"changes.messages._MAX_LISTED": 2}, three_dead_letters, "POST /dead-letters/discard", "the first 2 of 3"),
    ({"console.actions._MAX_ROWS": 2}, three_dead_letters, "POST /dead-letters/discard", "Showing 2 of 3."),
]


@pytest.mark.parametrize(("limits", "prepare", "line", "text"), ROWS, ids=[f"{row[2]}: {row[3]}" for row in ROWS])
@pytest.mark.usefixtures("leases_ended")
async def test_a_limit_is_never_silent(hotel, monkeypatch, limits, prepare, line, text):
    await prepare(hotel)
    for name, value in limits.items():
        package = "shared" if name.startswith(("cli.", "console.")) else "shared.operations"
        monkeypatch.setattr(f"{package}.{name}", value)

    method, _, path = line.partition(" ")
    if method in ("GET", "POST"):
        async with console_for(hotel.services) as console:
            shown = html.unescape(await (console.get(path) if method == "GET" else console.post(path, listed="yes")))
    else:
        ran = await hotel.cli(*shlex.split(line))
        shown = ran.out + ran.err

    assert text in " ".join(shown.split()), shown
