"""A page survives a fault, counts what it lists, and links to what it names."""

# Tests take the imported fixtures as arguments.
# ruff: noqa: F811

import pytest

from shared.console.auth import Auth
from shared.console.forms import MAX_BODY
from shared.operations.status.report import LISTS
from tests.operations.failed_messages.once.test_poison_queues import POISON, shop  # noqa: F401
from tests.support import hotel_states as states
from tests.support.console import console, console_for  # noqa: F401
from tests.support.hotel import booking
from tests.support.hotel_jobs import TIMER, rejected_step

from .test_console_steps import APP  # noqa: F401

NAVIGATION = '<nav aria-label="Pages">'


async def test_an_unexpected_error_gives_a_page_with_the_navigation(console, monkeypatch, capsys):
    async def broken(_):
        raise KeyError("a guest's name")

    monkeypatch.setitem(LISTS, "sessions", broken)
    console.expects_faults = True

    page = await console.get("/sessions", 500)

    assert (NAVIGATION in page, "KeyError" in page, "guest" in page) == (True, True, False)
    assert "\nKeyError" in capsys.readouterr().err


async def two_sessions(hotel):
    for room in ("faulty", "healthy"):
        await states.block(hotel, room, room)


async def two_causes(hotel):
    for id, cause in (("m1", "faulty"), ("m2", "healthy")):
        await hotel.park(booking("1"), id, description=cause)


async def two_actions(hotel):
    await two_causes(hotel)
    for id, why in (("m1", "faulty"), ("m2", "healthy")):
        await hotel.cli.json("parked", "discard", "--message-id", id, "--why", why)


async def two_documents(hotel):
    for room in ("faulty", "healthy"):
        await hotel.deliver(booking(room), "m")


async def two_steps(hotel):
    for room in ("faulty", "healthy"):
        await rejected_step(hotel, room)


@pytest.mark.parametrize(
    ("path", "arrange"),
    [
        ("/", two_causes),
        ("/sessions", two_sessions),
        ("/parked", two_causes),
        ("/audit", two_actions),
        ("/history?id=m", two_documents),
        ("/documents", two_documents),
        ("/timers", two_steps),
    ],
)
async def test_an_item_that_cannot_be_shown_does_not_hide_the_others(
    hotel, console, monkeypatch, capsys, path, arrange
):
    failures = []

    def failing(text, keep):
        if "faulty" in text and not failures:
            failures.append(text)
            raise KeyError(text)
        return text

    await arrange(hotel)
    monkeypatch.setattr("shared.console.rendering.escaped", failing)
    console.expects_faults = True

    page = await console.get(path)

    assert (page.count("could not be shown"), "healthy" in page) == (1, True)
    assert "\nKeyError" in capsys.readouterr().err


async def test_a_form_that_is_too_large_gets_a_page(hotel, console):
    editor = await console.get(f"/parked/one?name={await states.parked(hotel)}")

    page = await console.submit(editor, "Resubmit…", 413, file=b"x" * 8 * MAX_BODY)

    assert (NAVIGATION in page, "1 MiB" in page) == (True, True)


async def test_the_tile_and_the_list_count_the_poison_queues(shop):
    shop.poison(*range(40))
    shop.poison(1, queue="old-poison")
    async with console_for(shop.services) as console:
        assert "<b>41</b> Dead-lettered messages" in await console.get("/")

        page = await console.get("/dead-letters")
        assert ("41 messages in poison queues" in page, "messages found" in page, "`" in page) == (True, False, False)
        queue = await console.follow(page, POISON)
        assert ("Resubmit all 32" in queue, "in poison queues" in queue) == (True, False)

        assert "1 message in poison queues" in await console.get("/dead-letters?consumer=brief")
        assert "poison queues" not in await console.get("/parked")


async def test_empty_poison_queues_are_not_listed(shop):
    async with console_for(shop.services) as console:
        page = await console.get("/dead-letters")
    assert ("poison" in page.partition("</form>")[2], "No dead-lettered messages found" in page) == (False, True)


async def test_a_command_in_a_note_is_a_link_to_its_page(hotel, console):
    await states.processed(hotel)

    history = await console.get("/history?id=1")

    assert "`" not in history
    assert "Throughput" in await console.follow(history, "<code>status")
    assert TIMER in await console.follow(history, "<code>timers list")


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("`effects list` shows it.", '<a href="/effects"><code>effects list</code></a> shows it.'),
        ("See `parked list --consumer a/b`.", 'See <a href="/parked?consumer=a%2Fb"><code>parked list --consumer a/b<'),
        ("`parked list --message-id ID` searches all.", ">\n<code>parked list --message-id ID</code> searches"),
        ("`audit list` reads all.", ">\n<code>audit list</code> reads"),
        ("Run `az <b>`.", "Run <code>az &lt;b&gt;</code>."),
        ("Not found: a`b`, `c`d.", "Not found: a`b`, `c`d."),
    ],
)
async def test_only_a_command_whose_page_does_the_same_is_a_link(console, monkeypatch, text, expected):
    monkeypatch.setattr("shared.operations.history.collection.History.why_empty", lambda *_: [f"\n{text}"])
    assert expected in await console.get("/history?id=unknown")


async def test_the_timers_partition_filter_ignores_case(hotel, console):
    for room in ("Anna", "bob"):
        await rejected_step(hotel, room)

    page = await console.submit(await console.get("/timers"), "Filter", at="/timers", partition="aN")

    assert (">Anna<" in page, ">bob<" in page) == (True, False)


@pytest.mark.parametrize("address", ["/", "/?token={token}"], ids=["the bare address", "the link again"])
async def test_a_browser_that_is_signed_in_is_told_how_to_get_back(hotel, monkeypatch, address):
    auth = Auth()
    address = address.format(token=auth.token)
    monkeypatch.setattr("tests.support.console.Auth", lambda: auth)
    async with console_for(hotel.services) as console:
        response = await console.client.get(address)
        text = await response.text()

    assert (response.status, auth.root in text, "`" in text) == (403, False, False)
    assert ("history" in text, "start it again" in text) == (True, True)
