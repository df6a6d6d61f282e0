"""The console leads with the cause, names its own buttons, and shows users' text as it is."""

import html
import re

import pytest
from azure.servicebus import ServiceBusMessage

from tests.support.console import console  # noqa: F401
from tests.support.hotel import booking
from tests.support.hotel_failures import reject


def prose_of(page):
    """Return the page's text without the commands and the stored descriptions that it offers for reference."""
    main = re.sub(
        r"<pre.*?</pre>|<dl>.*?</dl>|<p class=.hint.>.*?</p>", "", page.partition("<main")[2], flags=re.DOTALL
    )
    return html.unescape(re.sub("<[^>]*>", "", main))


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"fault": "Uncertain"}, "Resolve as not done…"),
        ({"fault": "Unaccounted"}, "Lift refusal…"),
        ({"nights": "many"}, "Show body"),
    ],
)
async def test_advice_names_buttons(hotel, console, fields, expected):  # noqa: F811
    name = await reject(hotel, booking("7", **fields))
    paths = ("/effects", "/dead-letters", f"/dead-letters/one?name={name}", "/history?id=m")
    pages = [await console.get(path) for path in paths]
    text = "".join(map(prose_of, [*pages, await console.post("/dead-letters/resubmit", name=name)]))
    assert expected in text
    assert not re.findall(r".*(?:`|--\w).*", text)


async def test_the_overviews_buttons_repair_a_whole_group(hotel, console):  # noqa: F811
    for room in "12":
        await reject(hotel, booking(room, fault="Declined"), f"m{room}")
    for path in ("/effects/lift", "/dead-letters/resubmit"):
        form = re.search(f'<form method="post" action="{path}">.*?</form>', await console.get("/"), re.DOTALL)[0]
        fields = [(name, html.unescape(value)) for name, value in re.findall(r'name="(\w+)" value="([^"]*)"', form)]
        origin = {"Origin": str(console.client.make_url("/").origin())}
        preview = await console.client.post(console.auth.root + path, data=fields, headers=origin)
        await console.confirm(await preview.text())
        assert "doubt" not in await console.get("/")
    assert hotel.counts() == (2, 0)


async def test_backticks_in_users_text_are_kept(hotel, console):  # noqa: F811
    name = await hotel.park(booking("7"), "a`b`c", description="Column `price` is missing.")
    for path in ("/", "/parked", f"/parked/one?name={name}", "/history?id=7"):
        assert "Column `price` is missing." in await console.get(path), path


@pytest.mark.parametrize("id", [" m ", "m"], ids=["in the id", "pasted with it"])
async def test_the_history_is_found_whether_or_not_outer_spaces_belong_to_the_id(hotel, console, id):  # noqa: F811
    await hotel.deliver(booking("7"), id)
    page = await console.get("/history?id=%20m%20")
    assert ">processed<" in page
    assert f'name="id" value="{id}"' in page


async def test_a_messages_page_says_where_its_logs_are_and_marks_an_unknown_time(hotel, console):  # noqa: F811
    name = await reject(hotel, booking("7", fault="Declined"))
    assert "search for message id m" in await console.get(f"/dead-letters/one?name={name}")
    assert (await console.get("/history?id=m")).count(">not recorded<") == 2


async def test_the_blocked_messages_of_all_sessions_are_one_cause(hotel, console):  # noqa: F811
    bus = hotel.services.service_bus()
    rejections = [("Blocked", f"Message {id} of this session was rejected as Refused.") for id in ("a1", "b1")]
    async with bus.get_queue_sender("bookings") as sender, bus.get_queue_receiver("bookings") as receiver:
        for reason, description in [*rejections, ("Refused", "No.")]:
            await sender.send_messages(ServiceBusMessage(booking("1")))
            await receiver.dead_letter_message(*await receiver.receive_messages(1, 30), reason, description)

    page = await console.get("/dead-letters")

    [link] = re.findall(r'href="([^"]+)">2 . Blocked</a></td><td[^>]*>An earlier message of the session', page)
    filtered = await console.get(html.unescape(link))
    assert [name in filtered for name in ("bookings:1", "bookings:2", "bookings:3")] == [True, True, False]
