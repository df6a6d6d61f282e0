"""Lets one message fail, follows the advice, and checks what the operator and the sender are told on the way."""

import asyncio
import re
from enum import Enum

from .operators import Step
from .stage import MINUTE
from .triggers import BAD, HEALTHY, LATER, NAME, Http, Once, Timer, TimerWithDue

CAUSES = {
    "refused": r"account is closed|Refused",
    "bug": r"KeyError (in|at) ",
    "transient": r"price list is down|TransientFailure",
    "hang": r"never_answer",
    "crash": r"(?i:worker)",
    "too-large": r"operations; the limit|writes, but room for only",
    "unstorable": r"cannot be stored|(?i:document id|invalid)",
    "mismatch": r"other content|FingerprintMismatch",
    "declined": r"declined",
    "in-doubt": r"unknown",
    "not-performed": r"NotPerformed|provider is down",
    "call+refused": r"completed, but",
    "call+bug": r"KeyError|external call",
    "call+crash": r"(?i:worker|unknown|external call)",
    "bug-in-due": r"KeyError",
}
"""The words by which an operator recognises each ending."""
CLIENTS_OWN = ("refused", "too-large", "mismatch", "declined")
"""The endings that need no operator if a client gets the rejection."""
ASKS_FOR = {
    "resubmit": r"\b[Rr]esubmit(?!ted|ting only clears)|can be resubmitted|[Aa]fter resubmission|[Dd]iscard this copy"
    r"|the message is rejected\.|gave up after",
    "retry": r"still queued or being retried|\bredelivered",
    "resend": r"have it sent again|have (its|the) producer|[Ss]end (it again|a message with a new id)",
}
"""The words that presume each of a trigger's abilities."""
FOR_OPERATORS = r"(?i)resubmit|discard|`|\bhandler\b|\boperator\b|\w=[ .]"

WAIT = "wait"
"""The operator fixes the cause, and does what the advice asks for besides commands."""
ABANDON = "abandon"
"""The cause is fixed, but the client has given up, or nobody starts the timer by hand."""
GIVING_UP = ("close", "discard", "skip", "repair --without")
FINISHING = ("lift", "resubmit", "repair", "retry")
MAX_STEPS = 8


class Promise(Enum):
    """What holds in every cell, unless the table names a limit. All other checks have no exception."""

    LISTED = "`status` lists the incident"
    CAUSE_LISTED = "`status` names the cause"
    CAUSE_EXPLAINED = "`explain` shows the cause"
    SAME_RESPONSE = "a new worker responds as a long-lived one does"


class Incident:
    """One run of a cell. The operator takes the actions in `path`, and after them always the first that is offered."""

    def __init__(self, trigger, operator, path):
        self.broken = {}
        """The evidence for each promise that did not hold."""
        self.other_paths = []
        """The alternatives that this run has discovered, and not taken."""
        self.taken = []
        self._trigger = trigger
        self._stage = trigger.stage
        self._operator = operator
        self._path = path
        self._offered = set()
        self._tried = set()
        self._is_given_up = False
        self._has_waited = False

        is_killed = isinstance(trigger, Once) and trigger.ending in ("hang", "crash")
        self._cause = r"(?i:worker|poison)" if is_killed else CAUSES[trigger.ending]

    async def run(self):
        await self._happen()
        await self._follow_advice()
        await self._check_later_work()
        await self._check_bad_item()
        await self._check_texts()

    def _expect(self, promise, holds, evidence):
        if not holds:
            self.broken.setdefault(promise, evidence)

    async def _look(self):
        await self._stage.log.export()
        return await self._operator.look()

    # The failure

    async def _happen(self):
        """Let the failure last for longer than any retry policy waits."""
        trigger = self._trigger
        await trigger.begin()
        # Until the invocation's timeout, a timer's crashed run cannot be told from a slow one.
        awaits_timeout = trigger.ending == "crash" and type(trigger) in (Timer, TimerWithDue)
        await trigger.go_on((33 if awaits_timeout else 3) * MINUTE)
        await self._check_report()

        await trigger.go_on((67 if trigger.has_client else 130) * MINUTE)
        if isinstance(trigger, Http):
            await self._compare_workers()
            await trigger.go_on(3 * MINUTE)
        await self._check_report()

    async def _compare_workers(self):
        trigger = self._trigger
        if trigger.has_client:
            await trigger.send(BAD)
        self._stage.restart()
        await trigger.send(BAD)

        old, new = trigger.responses[-2:]
        self._expect(Promise.SAME_RESPONSE, old == new, (old, new))

    async def _check_report(self):
        if self._path:
            return  # The cell's first run has checked it.

        trigger = self._trigger
        groups = await self._look()
        if trigger.has_client and trigger.ending in CLIENTS_OWN:
            assert groups == []
            if type(trigger) is Http:
                await self._check_reading(Step(("explain", "--", BAD)), has_cause=trigger.ending != "mismatch")
            return

        self._expect(Promise.LISTED, groups, "Nothing needs attention.")
        if groups:
            assert {group.owner for group in groups} <= {NAME, "item", "put_item"}
            self._expect(Promise.CAUSE_LISTED, any(re.search(self._cause, group.text) for group in groups), groups)

        for step in _steps_of(groups):
            if step.arguments[0] == "explain":
                await self._check_reading(step, has_cause=True)

    async def _check_reading(self, step, *, has_cause):
        text = (await self._operator.read(step)).text
        if has_cause:
            self._expect(Promise.CAUSE_EXPLAINED, re.search(f"{self._cause}|not committed", text), text)

    # The operator's work

    async def _follow_advice(self):
        while groups := await self._look():
            assert len(self.taken) < MAX_STEPS, "The advice does not end."
            options = await self._options(groups)
            assert options, f"Nothing new is offered for {groups}"

            action = self._choose(options)
            if action == WAIT:
                await self._wait(groups)
            elif action == ABANDON:
                await self._abandon()
            else:
                await self._change(options[action])

    async def _options(self, groups):
        """Take every step that changes nothing. Return the actions that have not been tried, with their steps."""
        steps = _steps_of(groups)
        for step in steps:  # Reading can show further steps, which this loop then reaches too.
            if not step.action:
                reading = await self._operator.read(step)
                steps += [further for further in reading.steps if further not in steps]

        options = {}
        for step in steps:
            if (step if step.action else WAIT) not in self._tried:
                options.setdefault(step.action or WAIT, step)

        may_end_by_itself = all(group.steps[0].arguments[0] in ("explain", "status", "doctor") for group in groups)
        if len(options) > 1 and not may_end_by_itself:
            options.pop(WAIT, None)

        trigger = self._trigger
        needs_repeating = trigger.has_client or "retry" not in trigger.abilities
        if options and needs_repeating and not self.taken:
            options[ABANDON] = None
        return options

    def _choose(self, options):
        if len(self.taken) < len(self._path):
            action = self._path[len(self.taken)]
        else:
            action, *others = options
            self.other_paths += [(*self.taken, other) for other in others if other not in self._offered]

        self._offered |= options.keys()
        self.taken.append(action)
        return action

    async def _wait(self, groups):
        trigger = self._trigger
        self._tried.add(WAIT)

        if not self._is_given_up:
            trigger.fix()
            advice = " ".join(step.advice for step in _steps_of(groups) if not step.action)
            if await trigger.repeat_if_told(advice) and not await self._look():
                return

        assert not self._has_waited, "`status` lists the incident for too long."
        self._has_waited = True
        await trigger.go_on(trigger.retry_budget)

    async def _abandon(self):
        trigger = self._trigger
        trigger.fix()
        await trigger.go_on(trigger.retry_budget)

        groups = await self._look()
        if trigger.charges[BAD] or trigger.ending == "in-doubt":
            assert groups, "A call that may have happened is no longer listed."
        elif type(trigger) is Http:
            assert groups == [], "An abandoned request that made no call is still listed."

    async def _change(self, step):
        trigger = self._trigger
        self._tried.add(step)
        self._tried.discard(WAIT)

        if step.action.startswith("resolve"):
            self._make_true(step)

        only_clears_a_report = step.action == "skip" and isinstance(trigger, TimerWithDue)
        self._is_given_up |= step.action in GIVING_UP and not only_clears_a_report
        if not self._is_given_up:
            trigger.fix()

        taking = asyncio.create_task(self._operator.take(step))
        while step.action.startswith("repair") and not taking.done():  # A repair waits for the app.
            await trigger.drain()
            await asyncio.wait([taking], timeout=0.05)
        await taking

        await trigger.drain()
        await trigger.repeat_if_told(step.advice)

    def _make_true(self, resolution):
        """Let the provider's records agree with the operator's answer."""
        trigger = self._trigger
        partitions = {word.rpartition(":")[2] for word in resolution.arguments}
        for item in partitions & {BAD, *trigger.neighbours} or [BAD]:
            assert trigger.charges[item] <= 1, "The call was doubled."
            trigger.charges[item] = int("--done" in resolution.arguments)

    # Afterwards

    async def _check_later_work(self):
        trigger = self._trigger
        if not self._is_given_up:
            trigger.fix()  # If `status` has missed the incident, nobody has done this yet.
        await trigger.send_later_work()

        for item in (HEALTHY, *trigger.neighbours, LATER):
            assert await trigger.times_done(item) == 1, item
            assert trigger.charges[item] <= 1, item
        assert await self._look() == []
        assert (await self._stage.hotel.cli("status")).code == 0

    async def _check_bad_item(self):
        trigger = self._trigger
        is_done = await trigger.times_done(BAD) > 0
        is_retried = "retry" in trigger.abilities and not trigger.has_client

        if not self._is_given_up:
            assert is_done or not trigger.charges[BAD], "A completed call is forgotten."
        if ABANDON not in self.taken and not {*GIVING_UP} & {*self._path}:
            assert "close" not in self.taken[1:], "The way to finish the work ends only by giving it up."
            if not self._is_given_up and (is_retried or {*FINISHING} & {*self.taken}):
                assert is_done, "The work is not done."

        if trigger.has_client:
            await trigger.send(BAD)

        has_new_id = any("--new-id" in action for action in self.taken)
        messages = 2 if trigger.ending == "mismatch" and has_new_id else 1
        assert await trigger.times_done(BAD) <= messages, "The work was doubled."
        assert trigger.charges[BAD] <= messages, "The call was doubled."

    async def _check_texts(self):
        trigger = self._trigger
        assert [response for response in trigger.responses if re.search(FOR_OPERATORS, response.detail)] == []

        texts = self._operator.shown | self._stage.log.texts
        unparked = [text for text in texts if not (isinstance(trigger, Once) and "parked" in text.lower())]
        assert self._impossible("resubmit", unparked) == []
        assert self._impossible("retry", texts) == []
        assert self._impossible("resend", texts) == []

    def _impossible(self, ability, texts):
        """Return the passages that presume an ability which the trigger lacks."""
        if ability in self._trigger.abilities:
            return []
        found = (re.search(ASKS_FOR[ability], text) for text in texts)
        return [match.string[max(match.start() - 80, 0) : match.end() + 80] for match in found if match]


def _steps_of(groups):
    return [step for group in groups for step in group.steps]
