"""The console leads with the cause, names its own buttons, and shows users' text as it is."""

import ast
import html
import re
from pathlib import Path

import pytest
from shared.console.wording import IN_CONSOLE

from shared import operations
from tests.console.test_console_recovery import console  # noqa: F401
from tests.hotel import booking
from tests.operations.test_history import reject


def prose_of(page):
    """Return the page's text without the commands and the stored descriptions that it offers for reference."""
    main = re.sub(
        r"<pre.*?</pre>|<dl>.*?</dl>|<p class=.hint.>.*?</p>", "", page.partition("<main")[2], flags=re.DOTALL
    )
    return html.unescape(re.sub("<[^>]*>", "", main))


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"fault": "Uncertain"}, "press Resolve as not done"),
        ({"fault": "Unaccounted"}, "press Lift refusal"),
        ({"nights": "many"}, "Press Show body"),
    ],
)
async def test_advice_names_buttons(hotel, console, fields, expected):  # noqa: F811
    name = await reject(hotel, booking("7", **fields))
    paths = ("/effects", "/dead-letters", f"/dead-letters/one?name={name}", "/history?id=m")
    pages = [await console.get(path) for path in paths]
    text = "".join(map(prose_of, [*pages, await console.post("/dead-letters/resubmit", name=name)]))
    assert expected in text
    assert not re.findall(r".*(?:`|--\w).*", text)


async def test_backticks_in_users_text_are_kept(hotel, console):  # noqa: F811
    name = await hotel.park(booking("7"), "a`b`c", description="Column `price` is missing.")
    for path in ("/", "/parked", f"/parked/one?name={name}", "/history?id=7"):
        assert "Column `price` is missing." in await console.get(path), path


async def test_a_messages_page_says_where_its_logs_are_and_marks_an_unknown_time(hotel, console):  # noqa: F811
    name = await reject(hotel, booking("7", fault="Declined"))
    assert "search for message id m" in await console.get(f"/dead-letters/one?name={name}")
    assert (await console.get("/history?id=m")).count(">not recorded<") == 2


def test_every_reworded_phrase_is_still_in_use():
    """Words that are filled in at run time are ignored: the name of a command, and the options of an edit."""
    trees = [ast.parse(path.read_text()) for path in Path(operations.__file__).parent.glob("*.py")]
    source = "\n".join(str(node.value) for tree in trees for node in ast.walk(tree) if isinstance(node, ast.Constant))
    filled_in = re.compile(r"(?<=run `)[a-z-]+|^`[a-z-]+(?= list` shows)|(?<=^Use )--.*")
    assert [phrase for phrase in IN_CONSOLE if not all(part in source for part in filled_in.split(phrase))] == []
