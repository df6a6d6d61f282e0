"""Every page and form opens for each kind of problem, with each kind of next step.

A test prepares a real problem. It then follows the links and presses the buttons, and each page that has a step is also
rendered with every other kind of step. `Console` fails on an error page, and on an item that could not be shown.
"""

# Tests take the imported fixtures as arguments.
# ruff: noqa: F811

import re
from dataclasses import fields, replace
from datetime import UTC, datetime, timedelta
from unittest.mock import AsyncMock
from urllib.parse import parse_qsl, urlencode, urlsplit

import pytest
from azure.servicebus import ServiceBusMessage
from jinja2 import DictLoader, Template, UndefinedError

from shared.console.auth import Auth
from shared.console.rendering import Renderer
from shared.idempotency import Reason, Replace
from shared.operations.commands import Action, Command, Placeholder
from shared.operations.environment.target import Target
from shared.operations.errors import Gaps
from shared.operations.failed_messages.once import keys as once_keys
from shared.operations.failed_messages.remedies import REMEDIES
from shared.operations.history.collection import history
from shared.operations.next_steps import Step
from shared.operations.pending import Pending
from shared.operations.status.problem import LIVE, Problem
from shared.operations.status.problems import Inspection, Live
from shared.operations.stuck_work import effects, outbox, sessions
from shared.timers.record import Record, State
from shared.timers.record import Step as TimerStep
from tests.operations.failed_messages.once.test_poison_queues import shop  # noqa: F401
from tests.support import hotel_states as states
from tests.support.console import console, console_for  # noqa: F401
from tests.support.forms import Page
from tests.support.hotel import booking
from tests.support.hotel_failures import leases_ended, reject  # noqa: F401
from tests.support.hotel_jobs import DUE, TIMER, rejected_step

from .kinds import every_step, values_given, with_step
from .test_console_steps import APP, resolved, stopped_key  # noqa: F401

REASONS = [*dict.fromkeys([*map(str, Reason), *REMEDIES]), "A reason of other code"]
ENTERED = {"result": '{"chargeId": "c"}', "until": DUE, "why": "Checked."}
"""What is typed into a required field."""
ANY_ANSWER = (200, 404, 409)
"""A generated step may not fit the problem, so its form can be refused."""
_DEPTH = 3
_VERBATIM = re.compile(r'<(pre|dl|details(?= class="record")).*?</\1>', re.DOTALL)
"""The parts of a page that quote what is stored. Only they may have backticks."""


class Visit:
    """Opens what an operator can reach from the overview, and then confirms one preview of each form."""

    def __init__(self, console, monkeypatch, steps):
        self._console = console
        self._requested = set()
        self._variants = []
        self._previews = {}
        self.pages = []
        self.confirmed = []
        self.templates_with_steps = set()
        render = Template.render

        def with_each_step(template, values):
            if with_step(values, steps[0]) is not values:
                self.templates_with_steps.add(template.name)
                self._variants += [render(template, with_step(values, step)) for step in steps]
            return render(template, values)

        monkeypatch.setattr(Template, "render", with_each_step)

    async def everything(self):
        pages = await self._open("GET", "/", [])
        for _ in range(_DEPTH):
            requests = [request for path, text in pages for request in self._requests_of(path, text)]
            pages = [page for request in requests for page in await self._open(*request)]

        for preview in self._previews.values():
            self.confirmed.append(await self._console.submit(preview, "Confirm", ANY_ANSWER, why=ENTERED["why"]))
            self._checked_variants()

    def shows(self, words, path):
        return any(words in text for at, text in self.pages if at == path)

    async def _open(self, method, path, pairs):
        """Return the page, and its last variant, which has the controls of all steps. Each request is made once."""
        request = method, path, frozenset(pair for pair in pairs if pair[1])
        if request in self._requested:
            return []
        self._requested.add(request)

        if method == "GET":
            text = await self._console.get(f"{path}?{urlencode(pairs)}", ANY_ANSWER)
        else:
            text = await self._console.post_fields(path, pairs, ANY_ANSWER)
        self.pages.append((path, text))
        assert not re.findall(".*`.*", _VERBATIM.sub("", text)), path
        if ">Confirm<" in text:
            self._previews.setdefault(path, text)
        return [(path, page) for page in (text, *self._checked_variants()[-1:])]

    def _checked_variants(self):
        checked = [self._console.checked(variant) for variant in self._variants]
        self._variants.clear()
        return checked

    def _requests_of(self, path, text):
        page = Page(text)
        for link in map(urlsplit, page.links):
            if link.path and "download=" not in link.query:
                yield "GET", link.path, parse_qsl(link.query)

        for form in page.forms:
            required = {control.name for control in form.controls if "required" in control.attributes}
            entered = {name: ENTERED[name] for name in required & ENTERED.keys()}
            items = [control.value for control in form.controls if (control.name, control.type) == ("name", "checkbox")]
            if items:
                entered["name"] = items

            for button in form.buttons:
                if button.text not in ("Confirm", "Try again", "Save"):
                    yield form.method, form.address_of(button) or path, form.request_of(button, entered)


async def visit(console, monkeypatch, name, source="dead-letters"):
    visited = Visit(console, monkeypatch, every_step(name, source))
    await visited.everything()
    return visited


async def late(hotel):
    await hotel.deliver(booking("1", confirm=True), "m")
    [item] = await outbox.find(hotel.services)
    return item.name


async def foreign(hotel):
    await late(hotel)
    [item] = await outbox.find(hotel.services)
    document = await hotel.rooms.read("1", item.stored.id)
    await hotel.rooms.commit(
        "1", [Replace(document.id, document.body | {"outboxOwner": states.FOREIGN}, document.etag)]
    )
    return item.name


async def two_sessions(hotel):
    await states.block(hotel, "other", "n")
    return await states.blocked(hotel)


STUCK_WORK = [
    (effects.IN_DOUBT, "effects", states.in_doubt),
    (effects.IN_DOUBT, "effects", stopped_key),
    (effects.UNACCOUNTED, "effects", states.unaccounted),
    (effects.UNCOMMITTED, "effects", resolved),
    (sessions.BLOCKED, "sessions", two_sessions),
    (outbox.LATE, "outbox", late),
    (outbox.REFUSED, "outbox", states.refused),
    (outbox.PARKED, "outbox", states.given_up),
    (outbox.FOREIGN, "outbox", foreign),
]
NEVER_LISTED = {once_keys.FINISHED}
"""Only the preview of a correction has such an item."""


def test_each_state_of_stuck_work_is_generated():
    assert values_given(Pending, "state") == {state for state, _, _ in STUCK_WORK} | NEVER_LISTED


def test_each_kind_of_step_is_generated():
    steps = every_step("name")
    commands = [step.command for step in steps]

    assert {command.action for command in commands} == set(Action)
    assert set(Placeholder) <= {word for command in commands for word in command.arguments}
    for kind, generated in ((Command, commands), (Step, steps)):
        unused = [
            each.name for each in fields(kind) if all(getattr(one, each.name) == each.default for one in generated)
        ]
        assert unused == []


def test_a_template_fails_on_an_undefined_value():
    templates = Renderer(Auth(), Target("the test", {}), " ".join, "")._templates
    with pytest.raises(UndefinedError):
        templates.overlay(loader=DictLoader({"page": "{% if [] | first %}{% endif %}"})).get_template("page").render()


@pytest.mark.parametrize(
    ("state", "section", "arrange"), STUCK_WORK, ids=lambda value: getattr(value, "__name__", value)
)
async def test_stuck_work(hotel, console, monkeypatch, leases_ended, state, section, arrange):
    monkeypatch.setattr(outbox, "_LATE_AFTER", timedelta(minutes=-1))

    visited = await visit(console, monkeypatch, await arrange(hotel))

    assert (visited.shows(state, "/"), visited.shows(state, f"/{section}")) == (True, True)
    assert {"overview.html", "pending.html"} <= visited.templates_with_steps
    assert section != "sessions" or "action.html" in visited.templates_with_steps
    assert any("Result:" in page or "Running:" in page for page in visited.confirmed)


async def dead_letter(hotel, reason):
    bus = hotel.services.service_bus()
    async with bus.get_queue_sender("bookings") as sender, bus.get_queue_receiver("bookings") as receiver:
        await sender.send_messages(ServiceBusMessage(booking("1"), message_id=reason))
        [received] = await receiver.receive_messages(1, 30)
        await receiver.dead_letter_message(received, reason, "No.")
    return f"bookings:{received.sequence_number}"


async def test_dead_letters(hotel, console, monkeypatch):
    names = [await dead_letter(hotel, reason) for reason in REASONS]

    visited = await visit(console, monkeypatch, names[0])

    assert [reason for reason in REASONS if not visited.shows(f">{reason}</span></h1>", "/dead-letters/one")] == []
    assert {"overview.html", "message.html"} <= visited.templates_with_steps


async def test_parked_events(hotel, console, monkeypatch):
    names = [await hotel.park(booking("1"), reason.value, reason=reason) for reason in Reason]

    visited = await visit(console, monkeypatch, names[0], "parked")

    assert [reason for reason in Reason if not visited.shows(f">{reason}</span></h1>", "/parked/one")] == []


async def test_poisoned_messages(shop, monkeypatch):
    names = [*shop.poison(1), *shop.add("not base64"), *shop.poison(2, queue="watched-poison")]

    async with console_for(shop.services) as console:
        visited = await visit(console, monkeypatch, names[0])

    assert [name for name in names if not visited.shows(f"{name}</span>", "/dead-letters/one")] == []


async def test_timer_steps(hotel, console, monkeypatch):
    await rejected_step(hotel)
    record, now = await Record.read(hotel.rooms, TIMER), datetime.now(UTC)
    for state in State:
        step = TimerStep(partition=state.value, due=DUE, state=state, began=now, retry_at=now, cause="KeyError")
        record.add(step.but(tries=1))
    await record.save()

    visited = await visit(console, monkeypatch, TIMER)

    unlisted = {state for state in State if not visited.shows(f">{state}</span>", "/timers")}
    assert unlisted == {State.RUNNING}


async def test_a_history_with_a_step(hotel, console, monkeypatch):
    found = await history(hotel.services, await states.in_doubt(hotel), None, Gaps())
    with_refusal = replace(found, steps=[Step("Lift it.", Command(Action.LIFT, ("m",)))])
    monkeypatch.setattr("shared.console.pages.history", AsyncMock(return_value=with_refusal))

    assert "history.html" in (await visit(console, monkeypatch, "m")).templates_with_steps


async def test_problems_of_the_running_app(console, monkeypatch):
    reasons = values_given(Problem, "reason")
    step = Step("Wait.", Command(Action.STATUS))
    problems = [
        Problem("bookings", reason, 1, datetime.now(UTC), "Down.", step, id, command=command)
        for reason in reasons
        for id, command in (("", LIVE), ("m", LIVE), ("m", "timers"))
    ]

    async def live(_):
        return Live(problems, relay=problems[:1], unknown=["The logs need `az login`."], losses=["Events expired."])

    monkeypatch.setattr(Inspection, "live", live)
    visited = await visit(console, monkeypatch, "m")

    assert {"failing", "stalled", "behind"} <= reasons
    assert [reason for reason in reasons if not visited.shows(f" {reason}</", "/")] == []
