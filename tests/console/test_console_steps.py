"""Every kind of next step leads to a form that takes it, or is listed here with the reason why it has none."""

# Tests take the imported fixtures as arguments.
# ruff: noqa: F811

import re
from datetime import UTC, datetime, timedelta
from unittest.mock import patch

import pytest

from shared.app import IdempotentApp
from shared.console.step_buttons import control_of
from shared.operations.commands import Action, Command, Filters, NamedProperty, Part, Placeholder
from shared.operations.next_steps import Step
from shared.operations.status.problem import Problem
from shared.operations.status.problems import Inspection, Live
from shared.operations.stuck_work import effects, outbox
from tests.support import hotel_states as states
from tests.support.console import console  # noqa: F401
from tests.support.hotel import COMMON, book, booking
from tests.support.hotel_failures import leases_ended, reject  # noqa: F401
from tests.support.hotel_jobs import DUE, TIMER, add_once_function, add_timer, crash_and_copy, rejected_step

APP = f"{__name__}:app"
app = IdempotentApp(database="hotel")
app.queue("mail")
OPTIONS = COMMON | {"container": app.container("rooms", partition_key="/room")}
app.on_queue("bookings", function_name="bookings", **OPTIONS)(book)
app.on_queue("stays", function_name="stays", sessions=True, **OPTIONS)(book)
app.on_webhook("portal", function_name="portal", **OPTIONS)(book)
add_timer(app, OPTIONS["container"])
wash = add_once_function(app, OPTIONS["container"])

WITHOUT_FORM = {
    Action.DOCTOR: "It checks the operator's machine and the deployed resources, and changes nothing.",
    Action.CHECK_TOPOLOGY: "It compares the app's files, and the repair is a deployment.",
}


async def timer(hotel):
    await rejected_step(hotel)
    return TIMER


async def stopped_key(hotel):
    app.get_functions()  # Only an indexed `once` function knows its trigger.
    await crash_and_copy(hotel, app, wash)
    return "washing"


async def resolved(hotel):
    name = await states.in_doubt(hotel)
    await effects_command(hotel, "resolve", name, "charge", "--not-done")
    return name


async def effects_command(hotel, *words):
    await hotel.cli.json("effects", *words, "--why", "Test")


async def container(hotel):
    await states.processed(hotel)
    return "rooms"


def on(action, source="", **options):
    """Return a function that builds the command for an item's name."""
    return lambda name: Command(action, (name,), source, **options)


def on_all(action, source="", **options):
    return lambda _: Command(action, (), source, **options)


LETTERS = "dead-letters"
LINKS = {
    "status": (states.dead_letter, on_all(Action.STATUS), "TTLExpiredException"),
    "history": (states.processed, on(Action.EXPLAIN), "processed"),
    "documents": (container, on(Action.LIST_DOCUMENTS), "total"),
    "messages": (states.parked, on_all(Action.LIST_MESSAGES, "parked"), "/parked/one?name="),
    "calls": (states.in_doubt, on_all(Action.LIST_CALLS), "Resolve as done"),
    "sessions": (states.blocked, on_all(Action.LIST_SESSIONS), "Repair…"),
    "outbox": (states.given_up, on_all(Action.LIST_OUTBOX), "Send…"),
    "timers": (timer, on_all(Action.LIST_TIMERS), "Retry…"),
    "body": (states.dead_letter, on(Action.SHOW_MESSAGE, LETTERS, shows_body=True), "&#34;room&#34;"),
    "published body": (states.given_up, on(Action.SHOW_OUTBOX, shows_body=True), "Confirmed"),
    "new body": (states.dead_letter, on(Action.RESUBMIT, LETTERS, edits=(Part.BODY,)), '<textarea name="body"'),
    "new id": (states.dead_letter, on(Action.RESUBMIT, LETTERS, edits=(Part.MESSAGE_ID,)), 'name="new_id"'),
    "property": (states.dead_letter, on(Action.RESUBMIT, LETTERS, edits=(NamedProperty("Ref"),)), ">Ref=</textarea>"),
}
"""For each link, the state that it needs, its command, and something that its page must have."""

BUTTONS = {
    "resubmit": (states.dead_letter, on(Action.RESUBMIT, LETTERS), {}),
    "beyond retention": (states.parked, on(Action.RESUBMIT, "parked", beyond_retention=True), {}),
    "resubmit a group": (states.dead_letter, on_all(Action.RESUBMIT, LETTERS, filters=Filters("bookings")), {}),
    "discard": (states.parked, on(Action.DISCARD_MESSAGE, "parked"), {}),
    "done": (states.in_doubt, on(Action.RESOLVE, operand="charge", is_done=True), {"RESULT": '{"chargeId": "c"}'}),
    "not done": (states.in_doubt, on(Action.RESOLVE, operand="charge", is_done=False), {}),
    "correct": (
        resolved,
        on(Action.RESOLVE, operand="charge", is_done=True, corrects=True),
        {"RESULT": '{"chargeId": "c"}'},
    ),
    "lift": (states.unaccounted, on(Action.LIFT), {}),
    "close": (states.unaccounted, on(Action.CLOSE), {}),
    "release": (stopped_key, on(Action.RELEASE, operand="2100-01-01T00:00:00Z"), {}),
    "repair": (states.blocked, on(Action.REPAIR), {}),
    "repair without": (states.blocked, on(Action.REPAIR, without="m0"), {}),
    "unblock": (states.blocked, on(Action.UNBLOCK), {}),
    "give up": (states.refused, on(Action.GIVE_UP), {}),
    "send": (states.given_up, on(Action.SEND), {}),
    "discard published": (states.given_up, on(Action.DISCARD_OUTBOX), {}),
    "retry": (timer, on(Action.RETRY, time=DUE, partition="1"), {}),
    "skip": (timer, on(Action.SKIP, time=DUE, partition="1"), {}),
    "skip until": (timer, on(Action.SKIP, until=Placeholder.TIME), {"TIME": DUE}),
}
"""For each button, the state that it needs, its command, and the value of its placeholder."""
FIELDS = {"RESULT": "result", "TIME": "until"}


@pytest.fixture(autouse=True)
def _late_at_once(monkeypatch):
    monkeypatch.setattr(outbox, "_LATE_AFTER", timedelta(minutes=-1))


def steps_in(page):
    return re.findall(r'<div class="step">.*?</div>', page, re.DOTALL)


async def shown(console, command):
    """Return the markup that the overview has for a step with this command."""
    problem = Problem("bookings", "failing", 1, datetime.now(UTC), "Down.", Step("Take this step.", command))
    with patch.object(Inspection, "live", return_value=Live([problem])):
        return steps_in(await console.get("/"))[0]


def test_every_action_is_tried_here_or_has_a_reason():
    tried = {command("name").action for _, command, _ in (*LINKS.values(), *BUTTONS.values())}
    assert set(Action) - tried == WITHOUT_FORM.keys()


@pytest.mark.parametrize(("arrange", "command", "expected"), LINKS.values(), ids=LINKS)
async def test_a_link_opens_the_page_for_its_step(hotel, console, arrange, command, expected):
    command = command(await arrange(hotel))
    control = control_of(command)

    # The overview does not link to itself.
    page = await (console.follow(await shown(console, command), "Open") if control.path else console.get("/"))

    assert expected in page


@pytest.mark.parametrize(("arrange", "command", "values"), BUTTONS.values(), ids=BUTTONS)
async def test_a_button_previews_what_its_command_would_do(hotel, console, arrange, command, values):
    command = command(await arrange(hotel))
    words = [{"REASON": "Test", **values}.get(word, word) for word in command.arguments]
    assert (await hotel.cli(*words, "--dry-run")).code == 0

    preview = await console.submit(await shown(console, command), "", **{FIELDS[word]: values[word] for word in values})

    assert ">Confirm<" in preview


async def test_a_step_without_a_form_says_where_to_run_it(console):
    for command in map(Command, WITHOUT_FORM):
        step = await shown(console, command)
        assert ("in a terminal" in step, "<form" in step, "<a " in step) == (True, False, False)


@pytest.mark.parametrize("path", ["/", "/effects"])
async def test_the_result_of_a_retried_message_is_corrected_from_its_card(hotel, console, leases_ended, path):
    body = booking("3", fault="Uncertain")
    await reject(hotel, body)
    await effects_command(hotel, "resolve", "m", "charge", "--done", '{"chargeId": "wrong"}')
    await hotel.cli.json("dead-letters", "resubmit", "--all", "--why", "Test")

    [step] = [step for step in steps_in(await console.get(path)) if "correct that result" in step]
    await console.confirm(await console.submit(step, "Correct to done", result='{"chargeId": "right"}'))

    await hotel.deliver(body, "m")
    assert (await hotel.rooms.read("3", "total")).body["charge"] == "right"
    assert await effects.find(hotel.services) == []
