"""Two operators who do only what they are told: one at the command line, and one in the web console.

Each can `look` at what needs attention, `read` what a harmless step shows, and `take` a step that changes something.
All that they are shown is added to `shown`.
"""

import asyncio
import html
import json
import re
import shlex
from dataclasses import dataclass, field
from urllib.parse import urlencode

from shared.operations.failed_messages.causes import cause_of
from tests.support.console import console_for, value_of
from tests.support.terminal import choices, with_reason

RESULT = '{"id": "charge-1"}'
NEW_ID = "bad-2"
CORRECTED_BODY = '{"item": "corrected"}'
_VARIANTS = ("--correct", "--done", "--not-done", "--new-id", "--body", "--without")


@dataclass(frozen=True)
class Step:
    arguments: tuple[str, ...]
    advice: str = field(default="", compare=False)
    preparation: tuple[str, ...] = field(default=(), compare=False)
    markup: str = field(default="", compare=False, repr=False)
    """The step's link or button in the console, or its whole page if that has its own buttons."""

    @property
    def action(self):
        """A name such as "resolve --done", or None if the step changes nothing."""
        if self.arguments[0] in ("explain", "status", "doctor") or self.arguments[1] in ("list", "show"):
            return None
        return " ".join([self.arguments[1], *(word for word in self.arguments if word in _VARIANTS)])


@dataclass(frozen=True)
class Group:
    owner: str
    text: str
    steps: list[Step]


@dataclass(frozen=True)
class Reading:
    text: str
    steps: list[Step] = field(default_factory=list)


class AtTerminal:
    def __init__(self, stage):
        self.shown = set()
        self._cli = stage.hotel.cli
        self._file = stage.hotel.cli.file.with_name("body.json")

    async def look(self):
        ran = await self._cli("status", "--json")
        assert ran.code == bool(ran.json["groups"]), ran

        groups = []
        for group in ran.json["groups"]:
            steps = _steps_in_json(group)
            self.shown |= {cause_of(group["description"]), *(step.advice for step in steps)}
            groups.append(Group(group["owner"], json.dumps(group), steps))
        return groups

    async def read(self, step):
        ran = await self._run(step.arguments)
        reports_problems = {"list", "status", "doctor"} & {*step.arguments}
        assert ran.code == 0 or (ran.code == 1 and reports_problems), ran

        if step.arguments[1:2] == ("show",) and "--save-body" not in step.arguments:
            return Reading(ran.out, _steps_in_json(await self._cli.json(*step.arguments[:3])))
        return Reading(ran.out)

    async def take(self, step):
        if step.preparation:
            await self.read(Step(step.preparation))
        if "--body" in step.arguments:
            self._file.write_text(CORRECTED_BODY)

        ran = await self._run(step.arguments)
        assert ran.code == 0, ran

        if step.action in ("lift", "close"):
            await self._run(step.arguments)  # What a repeated command says must not mislead either.

    async def _run(self, arguments):
        if "--save-body" in arguments:
            self._file.unlink(missing_ok=True)

        values = {"RESULT": RESULT, "FILE": self._file, "ID": NEW_ID}
        ran = await self._cli(*(values.get(word, word) for word in with_reason(arguments)))
        self.shown |= {ran.out, ran.err}
        return ran


def _steps_in_json(item):
    def step_of(choice):
        preparation = shlex.split(choice.get("preparation", ""))[5:]  # after the program, --app and --settings
        return Step(tuple(choice["arguments"]), choice["advice"], tuple(preparation))

    return [step_of(choice) for choice in choices(item["next_step"])]


class InConsole:
    """Uses only the links, fields and buttons that the pages have."""

    def __init__(self, console):
        self.shown = set()
        self._console = console

    async def look(self):
        page = await self._console.get("/")
        table = page.partition("<h2>Needs attention</h2>")[2].partition("<h2>Throughput")[0]
        assert table or re.search("Nothing needs attention|No problem was found", page), page

        rows = re.findall(r'<tr><td class="short">.*?</td>\s*<td>(.*?)</td>(.*?)</tr>', table, re.DOTALL)
        self._see(table)
        return [Group(owner, _text_of(rest), _steps_in_page(rest)) for owner, rest in rows]

    async def read(self, step):
        if step.arguments[0] == "explain":
            page = await self._console.get(f"/history?{urlencode({'id': step.arguments[-1]})}")
        elif step.arguments[0] == "status":
            page = await self._console.get("/")
        elif "<form" in step.markup:
            page = await self._press(step.markup, "Show body")
        else:
            page = await self._console.follow(step.markup, "Open")
        return Reading(self._see(page), _steps_in_page(page))

    async def take(self, step):
        page = step.markup if "<form" in step.markup else await self._console.follow(step.markup, "Open")
        self._see(page)

        entered = {}
        if "--body" in step.arguments:
            page = await self._press(page, "Show body")
            entered["body"] = CORRECTED_BODY
        if "--new-id" in step.arguments:
            entered["new_id"] = NEW_ID
        if "--done" in step.arguments:
            entered["result"] = RESULT

        preview = await self._press(page, _button_for(step), **entered)
        ticked = {}
        if "started-step" in step.arguments and 'value="started-step"' in preview:
            ticked = {"accept": "started-step"}
            preview = await self._press(preview, "Preview again", **ticked)
        result = await self._press(preview, "Confirm", why="Checked.", **ticked)
        while "<progress" in result:
            await asyncio.sleep(0.05)
            result = await self._console.get(f"/do?plan={value_of('plan', preview)}")
        assert 'class="notice good"' in result, result

    async def _press(self, page, label, **entered):
        """Submit the form whose button begins with `label`, and return the next page."""
        button = f"<button([^>]*)>{label}"
        forms = [form for form in re.findall(r"<form.*?</form>", page, re.DOTALL) if re.search(button, form)]
        assert forms, f"There is no button {label!r} in {page}"
        form = forms[0]
        assert all(f'name="{name}"' in form for name in entered), form

        pressed = _attributes(re.search(button, form)[1])
        inputs = map(_attributes, re.findall(r"<input [^>]*>", form))
        controls = [*(field for field in inputs if field.get("type", "text") in ("hidden", "text")), pressed]
        fields = {control["name"]: control["value"] for control in controls if {"name", "value"} <= control.keys()}
        path = pressed.get("formaction") or _attributes(form.partition(">")[0])["action"]

        next_page = await self._console.post(path, **fields | entered)
        self._see(next_page)
        return next_page

    def _see(self, page):
        text = _text_of(page)
        self.shown.add(text)
        return text


def _button_for(step):
    """Return a pattern for the label of the button that does what the step's command does."""
    if step.arguments[1] == "resolve":
        return f"(?:Resolve as|Correct to) {'done' if '--done' in step.arguments else 'not done'}"
    return "Repair without" if "--without" in step.arguments else step.arguments[1].capitalize()


def _steps_in_page(page):
    steps = []
    for markup in re.findall(r'<div class="step">.*?</div>', page, re.DOTALL):
        advice = re.search(r"<summary>(.*?)</summary>", markup, re.DOTALL)[1]
        command = re.findall(r'<pre class="command">(.*?)</pre>', markup, re.DOTALL)[-1]
        control = markup if re.search("<a |<form ", markup) else page
        steps.append(Step(tuple(shlex.split(html.unescape(command))), _text_of(advice), markup=control))
    return steps


def _attributes(tag):
    return {name: html.unescape(value) for name, value in re.findall(r'(\w+)="([^"]*)"', tag)}


def _text_of(markup):
    """Return the text, including that of tooltips."""
    return html.unescape(re.sub(r'<(?:[^>]* title="([^"]*)")?[^>]*>', r"\1 ", markup))


async def operator_for(stage, *, in_console):
    if in_console:
        return InConsole(await stage.exits.enter_async_context(console_for(stage.hotel.services)))
    return AtTerminal(stage)
