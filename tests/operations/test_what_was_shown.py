"""A command or a button changes what the operator saw, and nothing else."""

import asyncio
import html
import re
from contextvars import Context
from itertools import count

import pytest
from azure.servicebus import ServiceBusMessage

from shared.cli.terminal import operating
from shared.operations.audit.trail import Audit, find_actions
from shared.operations.stuck_work import effects, sessions
from tests.support.console import console  # noqa: F401
from tests.support.hotel import booking
from tests.support.hotel_failures import reject
from tests.support.terminal import WHY, run, with_reason

from .environment.test_exported_connections import APP_OPTION, clean_shell, select_azd_environment  # noqa: F401

IN_DOUBT = booking("1", fault="Uncertain")
NOT_DONE = ("effects", "resolve", "m", "charge", "--not-done", *WHY)


@pytest.fixture
def ask(hotel, tmp_path, monkeypatch):
    return asking(hotel, tmp_path, monkeypatch)


def asking(hotel, tmp_path, monkeypatch):
    """Run a command as a person who says yes only after `meanwhile` has run, and no to a further question."""

    async def run_and_answer(*words, meanwhile, app=None):
        loop = asyncio.get_running_loop()

        questions = count()

        def confirmed(*_):
            if next(questions):
                return False
            Context().run(asyncio.run_coroutine_threadsafe, meanwhile(), loop).result()  # Not the command's context.
            return True

        select_azd_environment(tmp_path, hotel.cli.settings)
        monkeypatch.setattr(operating, "is_interactive", lambda _: True)
        monkeypatch.setattr(operating, "confirmed", confirmed)
        return await run(*(("--app", app) if app else APP_OPTION), *words)

    return run_and_answer


async def in_doubt_again(hotel):
    audit = await Audit.begin(hotel.services, "A colleague.")
    await effects.resolve(hotel.services, "m", audit, effect="charge", result=None)
    await hotel.deliver(IN_DOUBT, "m")


async def assert_still_in_doubt(hotel):
    assert [item.state for item in await effects.find(hotel.services)] == [effects.IN_DOUBT]
    assert [action.why for action in await find_actions(hotel.services)] == ["A colleague."]


async def test_an_old_preview_does_not_resolve_a_later_call(hotel, console):  # noqa: F811
    await reject(hotel, IN_DOUBT)
    preview = await console.post("/effects/resolve", name="m", effect="charge", answer="not-done")
    await in_doubt_again(hotel)

    assert "has changed since" in await console.confirm(preview, 409)
    await assert_still_in_doubt(hotel)


async def test_a_late_answer_does_not_resolve_a_later_call(hotel, ask):
    await reject(hotel, IN_DOUBT)

    ran = await ask(*NOT_DONE, meanwhile=lambda: in_doubt_again(hotel))

    assert (ran.code, "has changed since" in ran.err) == (2, True)
    await assert_still_in_doubt(hotel)


async def test_an_old_preview_unblocks_a_longer_list_but_not_a_later_failure(hotel, console):  # noqa: F811
    await hotel.deliver(booking("1", fault="Refused"), "m1", "stays", session_id="1")
    first, second = [await console.post("/sessions/unblock", name="stays:1") for _ in range(2)]
    await hotel.deliver(booking("1"), "m2", "stays", session_id="1")
    await console.confirm(first)
    await hotel.deliver(booking("1", fault="Refused"), "m3", "stays", session_id="1")

    await console.confirm(second, 409)

    assert [session.message_id for session in await sessions.find(hotel.services)] == ["m3"]


async def test_an_answer_does_not_apply_to_a_message_that_has_failed_since(hotel, ask):
    await reject(hotel, booking("1", fault="Refused"), "seen")

    ran = await ask(
        "dead-letters", "discard", "--all", *WHY, meanwhile=lambda: reject(hotel, booking("2", fault="Refused"), "new")
    )

    assert (ran.code, "Selected: 1 would be discarded." in ran.out) == (0, True)
    assert [each["message_id"] for each in (await hotel.cli.json("dead-letters", "list"))["messages"]] == ["new"]


async def park_two_causes(hotel):
    """The first cause is part of the second. Each description also has its event's partition."""
    for room, rest in {"ann": "", "bob": "", "cy": " or card", "di": " or card", "ed": " or card"}.items():
        await hotel.park(booking(room), f"event-of-{room[::-1]}", description=f"Room {room} has no key{rest}")


async def parked_count(hotel):
    return (await hotel.cli.json("parked", "list"))["count"]


async def test_the_command_for_a_cause_leaves_a_cause_that_contains_its_text(hotel):
    await park_two_causes(hotel)
    [arguments] = [
        group["next_step"]["arguments"]
        for group in (await hotel.cli.json("status", code=1))["groups"]
        if group["count"] == 2
    ]

    assert "--cause" in arguments
    assert (await hotel.cli.json(*with_reason(arguments)))["counts"] == {"resubmitted": 2}
    assert (await hotel.cli.json(*with_reason(arguments)))["counts"] == {}


@pytest.mark.parametrize("start", ["/", "/parked"])
async def test_the_link_for_a_cause_discards_only_that_cause(hotel, console, start):  # noqa: F811
    await park_two_causes(hotel)
    page = await console.follow(await console.get(start), "2 × Refused")
    filters = {name: html.unescape(value) for name, value in re.findall(r'hidden" name="(\w+)" value="([^"]*)"', page)}

    await console.confirm(await console.post("/parked/discard", listed="yes", **filters))

    assert await parked_count(hotel) == 3


async def test_the_action_for_all_reads_the_filters_as_the_list_does(hotel, console):  # noqa: F811
    await hotel.park(booking("1"), "e")
    assert "Discard all 1" in await console.get("/parked?reason=refused+&message_id=+e")

    await console.confirm(await console.post("/parked/discard", listed="yes", reason="refused ", message_id=" e"))

    assert await parked_count(hotel) == 0


async def test_resubmitting_all_reaches_the_messages_behind_skipped_ones(hotel, console, monkeypatch):  # noqa: F811
    monkeypatch.setattr("shared.operations.changes.messages._MAX_LISTED", 2)
    bodies = [b"broken"] * 3 + [booking("1")] * 3
    await hotel.dead_letter(*(ServiceBusMessage(body, message_id=f"m{number}") for number, body in enumerate(bodies)))

    for expected in [(2, 4), (3, 3)]:
        await console.confirm(await console.post("/dead-letters/resubmit", listed="yes"))
        assert hotel.counts() == expected
