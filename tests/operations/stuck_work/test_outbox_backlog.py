"""One command sends everything that an outage has parked, in the order of publishing."""

import html
import random
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from itertools import batched

import pytest

from shared.idempotency import Create, TransientFailure, WhenRefused
from shared.operations.audit.trail import Audit, find_actions
from shared.operations.errors import ServiceUnavailable
from shared.operations.stuck_work import outbox, outbox_backlog
from tests.console.test_console_sessions import page_with
from tests.support.console import console  # noqa: F401
from tests.support.hotel_states import FOREIGN, REFUSAL
from tests.support.terminal import WHY, with_reason

START = datetime.now(UTC) - timedelta(hours=2)
SMALL_LIMITS = {
    "shared.operations.failed_messages.grouping.MAX_NAMES_SHOWN": 5,
    "shared.operations.status.report.MAX_EXAMINED": 7,
    "shared.operations.changes.items.MAX_NAMES": 8,
    "shared.operations.stuck_work.outbox.MAX_RESULTS": 9,
    "shared.operations.stuck_work.outbox_backlog._BATCH": 4,
    "shared.console.pages._ROWS": 10,
}


@pytest.fixture
def small_limits(monkeypatch):
    for name, value in SMALL_LIMITS.items():
        monkeypatch.setattr(name, value)


def document(name, number=0, **fields):
    """Three messages share each commit. The later that one was published, the earlier it was parked."""
    body = {"id": f"outbox-{name}", "type": "outbox", "destination": "mail", "message": "kept", "sequence": number % 3}
    body["stagedAt"] = (START + timedelta(seconds=number // 3)).isoformat()
    parked = REFUSAL | {"at": (START + timedelta(hours=1, milliseconds=-number)).isoformat()}
    return Create(body["id"], body | ({} if "unsent" in fields else {"parked": parked}) | fields)


async def park(hotel, count):
    """Return the names in the order of publishing, which is neither their own order nor that of the writes."""
    generator = random.Random(1)  # noqa: S311
    names = [f"{generator.getrandbits(160):040x}" for _ in range(count)]
    writes = [document(name, number) for number, name in enumerate(names)]
    generator.shuffle(writes)
    for partition, some in enumerate(batched(writes, min(100, count // 2))):
        await hotel.rooms.commit(f"tenant-{partition}", some)
    return names


async def queued(hotel):
    """Return the names in the order in which the relay's query finds them."""
    unsent = await hotel.services.queries("rooms").unsent(datetime.now(UTC), 10_000)
    return [stored.id.removeprefix("outbox-") for stored in unsent]


@pytest.mark.parametrize("count", [4, 12])
@pytest.mark.usefixtures("small_limits")
async def test_the_advice_sends_all_in_the_order_of_publishing(hotel, count):
    names = await park(hotel, count)

    [group] = (await hotel.cli.json("status", code=1))["groups"]
    command = with_reason(group["next_step"]["arguments"])
    assert (await hotel.cli.json(*command, "--dry-run"))["count"] == count
    assert await queued(hotel) == []
    await hotel.cli.json(*command)

    assert await queued(hotel) == names
    assert [action.subject for action in await find_actions(hotel.services)] == names
    assert (await hotel.cli.json("status"))["groups"] == []


async def test_names_are_sent_in_the_order_of_publishing_or_not_at_all(hotel):
    names = await park(hotel, 6)
    await hotel.cli.json("outbox", "send", *names, "unknown", *WHY, code=2)
    assert await queued(hotel) == []

    await hotel.cli.json("outbox", "send", *reversed(names), *WHY)
    assert await queued(hotel) == names


@pytest.mark.parametrize("words", [(), ("a", "--all")])
async def test_either_names_or_all_are_needed(hotel, words):
    ran = await hotel.cli("outbox", "send", *words, *WHY)
    assert (ran.code, "either the names of messages or --all" in ran.err) == (2, True)


@pytest.mark.parametrize("page", ["/", "/outbox"])
@pytest.mark.usefixtures("small_limits")
async def test_the_consoles_button_sends_those_that_it_has_previewed(hotel, console, page):  # noqa: F811
    names = await park(hotel, 12)
    form = (await console.get(page)).partition('action="/outbox/send">')[2].partition("</form>")[0]
    assert 'name="listed"' in form

    preview = await console.post("/outbox/send", listed="yes")
    await hotel.rooms.commit("late", [document("parked-after-the-preview")])
    await console.confirm(preview)

    assert "12 queued for sending" in html.unescape(await page_with("Result:", console, preview))
    assert await queued(hotel) == names


async def test_the_consoles_button_keeps_to_the_listed_destination(hotel, console):  # noqa: F811
    await hotel.rooms.commit("1", [document("a"), document("b", 1), document("c", 2, destination="other")])
    assert "Send 2 parked messages" in await console.get("/outbox?consumer=mail")
    assert "2 would be queued" in await console.post("/outbox/send", listed="yes", consumer="mail")


@pytest.mark.usefixtures("small_limits")
async def test_all_skips_and_counts_those_that_need_a_decision(hotel):
    names = await park(hotel, 12)
    others = [
        document("foreign", 20, outboxOwner=FOREIGN),
        document("large", 21, parked=REFUSAL | {"reason": "TooLarge"}),
        document("broken", 22, parked=REFUSAL | {"reason": "Unsendable"}),
        document("given-up-by-0.10.0", 23, parked=REFUSAL | {"description": "Given up: No longer needed."}),
        document("refused", 24, unsent=START.timestamp(), refused=REFUSAL),
    ]
    await hotel.rooms.commit("1", others)
    await hotel.cli.json("outbox", "give-up", "refused", *WHY)

    groups = (await hotel.cli.json("status", code=1))["groups"]
    assert [group["count"] for group in groups if "--all" in group["next_step"]["arguments"]] == [12]
    showing = [group["next_step"]["arguments"] for group in groups if "show" in group["next_step"]["arguments"]]
    assert ["--body" in arguments for arguments in showing] == [True] * 3
    result = await hotel.cli.json("outbox", "send", "--all", *WHY)

    assert result["skipped"] == {"of another deployment": 1, "given up": 2, "that can never be sent": 2}
    assert "2 given up, 1 of another deployment, 2 refused for their content" in result["notes"][0]
    assert await queued(hotel) == names


async def test_a_message_that_was_too_large_is_sent_by_its_name(hotel):
    """Version 0.10.0 parked a message with a `bytes` property for that reason."""
    await hotel.rooms.commit("1", [document("binary", parked=REFUSAL | {"reason": "TooLarge"})])

    await hotel.cli.json("outbox", "send", "binary", *WHY)

    assert await queued(hotel) == ["binary"]
    assert (await hotel.rooms.read("1", "outbox-binary")).body["message"] == "kept"


@pytest.mark.parametrize(
    ("when_refused", "skipped"), [(WhenRefused.KEY_WAITS, {"given up": 2}), (WhenRefused.PARK, {})]
)
async def test_a_parked_message_of_an_ordered_destination_was_given_up(hotel, when_refused, skipped):
    """Version 0.10.0 kept only the broker's refusal, and the relay parks nothing for such a destination."""
    outlets = hotel.services.runtime.relays["rooms"].outlets
    destination = replace(outlets["mail"].destination, when_refused=when_refused, follows_sessions=False)
    outlets["mail"] = replace(outlets["mail"], destination=destination)
    await park(hotel, 2)

    sendable, counts = outbox_backlog.sendable(hotel.services, await outbox.parked(hotel.services))
    assert (len(sendable), counts) == (0 if skipped else 2, skipped)


@pytest.mark.parametrize(("requires_session", "skipped"), [(False, {}), (True, {"given up": 2})])
async def test_a_topic_that_used_to_park_by_default_has_its_parked_messages_sent(hotel, requires_session, skipped):
    """Up to version 0.15.0, the relay parked a topic's messages unless all its subscriptions had sessions."""
    outlets = hotel.services.runtime.relays["rooms"].outlets
    by_default = {"when_refused": WhenRefused.KEY_WAITS, "follows_sessions": True, "requires_session": requires_session}
    outlets["mail"] = replace(outlets["mail"], destination=replace(outlets["mail"].destination, **by_default))
    await park(hotel, 2)

    sendable, counts = outbox_backlog.sendable(hotel.services, await outbox.parked(hotel.services))
    assert (len(sendable), counts) == (0 if skipped else 2, skipped)


@pytest.mark.usefixtures("small_limits")
async def test_a_failure_lets_no_message_overtake_and_a_second_run_continues(hotel, monkeypatch):
    names = await park(hotel, 12)
    items = await outbox.parked(hotel.services)
    await hotel.cli.json("outbox", "discard", names[1], *WHY)  # A colleague is quicker.
    sent = []
    commit = hotel.rooms.commit

    async def failing_once(partition, operations):
        if operations[0].id == items[6].stored.id:
            raise TransientFailure("Status 503.")
        return await commit(partition, operations)

    async def send():
        audit = Audit(hotel.services, "me", "Restored.")
        await outbox_backlog.send_all(hotel.services, items, audit, lambda item: sent.append(item.name))

    monkeypatch.setattr(hotel.rooms, "commit", failing_once)
    with pytest.raises(ServiceUnavailable):
        await send()
    remaining = [names[0], *names[2:]]
    assert await queued(hotel) == sent == remaining[:5]
    actions = await find_actions(hotel.services)
    assert [action.subject for action in actions if (action.action, action.outcome) == ("send", "succeeded")] == sent
    assert [action.subject for action in actions if action.outcome.startswith("unknown")] == [names[6]]

    await hotel.cli.json("outbox", "send", "--all", *WHY)
    assert await queued(hotel) == remaining


async def test_a_message_of_another_deployment_does_not_wait_behind_a_refused_one(hotel):
    unsent = {"unsent": START.timestamp()}
    refused = document("refused", 0, refused=REFUSAL, **unsent)
    await hotel.rooms.commit(
        "1", [refused, document("own", 1, **unsent), document("foreign", 2, outboxOwner=FOREIGN, **unsent)]
    )

    items = await outbox.find(hotel.services)

    assert [item.name for item in items if "waits behind refused" in item.description] == ["own"]


@pytest.mark.usefixtures("small_limits")
async def test_a_list_of_late_messages_says_where_it_ends_and_a_name_finds_any(hotel):
    late = [document(f"m{number}", number, unsent=number + 1) for number in range(12)]
    await hotel.rooms.commit("1", [*late, document("refused", 20, unsent=20, refused=REFUSAL)])

    groups = (await hotel.cli.json("status", code=1))["groups"]

    assert [(group["reason"], group["count"]) for group in groups] == [(outbox.LATE, 9), (outbox.REFUSED, 1)]
    assert "Only the oldest 9 late messages of container rooms are listed." in groups[0]["description"]
    assert (await hotel.cli.json("outbox", "give-up", "m11", *WHY))["name"] == "m11"
