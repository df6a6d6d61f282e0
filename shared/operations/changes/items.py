"""Defines the changes to external calls, blocked sessions and outbox messages that an operator selects by name."""

import json
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from functools import partial

from ...idempotency import Done
from ..audit.earlier_try import EarlierTry
from ..audit.trail import Audit
from ..commands import LIST_CALLS
from ..environment.services import Services
from ..errors import InvalidRequest, Misconfigured
from ..failed_messages.grouping import Cause
from ..failed_messages.once import keys as once_keys
from ..failed_messages.once import release as once_release
from ..groups import group_by
from ..message_ids import Ambiguous
from ..pending import MAX_NAMES, Pending
from ..risks import refusal_of
from ..search.resolver import MessageSearch
from ..stuck_work import effects, outbox, sessions
from ..stuck_work.sessions.advice import AFTER_UNBLOCKING
from .driver import Attempt, Row

type _Step = Callable[[str, Audit | None], Awaitable[Pending]]


@dataclass(frozen=True, slots=True)
class Operation:
    """What can be done to one item."""

    verb: str
    title: str
    change: Callable[..., Awaitable[Pending]]
    """Takes the services, a name and the audit trail or None, and returns the item's previous state."""
    outcome: str
    consequence: str
    states: tuple[str, ...] = ()
    """The states of an item for which the operation is offered. If empty, it is offered for all."""
    destructive: bool = False
    takes_search: bool = False
    """Whether `change` takes one search for all names, in place of a search for each."""
    parameters: Mapping[str, object] = field(default_factory=dict)
    """What the audit trail records to tell this change from another with the same verb."""


LIFT = Operation(
    "lift",
    "Lift refusal",
    effects.lift,
    "allowed to run again",
    "The message can run again. Completed calls are not repeated.",
    (effects.UNACCOUNTED,),
    takes_search=True,
)
CLOSE = Operation(
    "close",
    "Close",
    effects.close,
    "closed",
    "Records that you reversed or completed the calls by hand. Copies of the message are refused, and a timer "
    "skips the occurrence for good.",
    (effects.UNACCOUNTED, effects.UNCOMMITTED),
    destructive=True,
)
UNBLOCK = Operation("unblock", "Unblock", sessions.unblock, "no longer awaited", AFTER_UNBLOCKING, destructive=True)
GIVE_UP = Operation(
    "give-up",
    "Give up",
    outbox.give_up,
    "parked",
    "It is kept, but no longer retried. The messages behind it are sent.",
    (outbox.REFUSED, outbox.FOREIGN),
)
SEND = Operation(
    "send",
    "Send",
    outbox.send,
    "queued for sending",
    "The relay tries to send it again.",
    (outbox.PARKED, outbox.FOREIGN),
)
DISCARD = Operation(
    "discard",
    "Discard",
    outbox.discard,
    "discarded",
    "It is never sent. The audit trail keeps a copy.",
    (outbox.PARKED,),
    destructive=True,
)


def resolving(services: Services, effect: str, result: Done | None, *, correct: bool = False) -> Operation:
    """Return the operation that records whether an external call happened. `result` is None if it did not."""
    parameters = {"effect": once_keys.once_name(services, effect) or effect, "done": result is not None}
    outcome, consequence = "resolved as not done", "the call is made again."
    if result:
        parameters["result"] = result.result
        outcome = "resolved as done"
        consequence = f"the handler receives this result: {json.dumps(result.result, ensure_ascii=False)}"

    return Operation(
        "resolve",
        f"{'Correct' if correct else 'Resolve'} {effect}",
        partial(effects.resolve, effect=effect, result=result, correct=correct),
        outcome,
        f"When the message runs again, {consequence}",
        takes_search=True,
        parameters=parameters,
    )


class InvalidNames(InvalidRequest):
    """Some of a command's names are invalid. `valid` has names that select exactly the other items."""

    def __init__(self, problem: str, valid: Sequence[str]) -> None:
        super().__init__(problem)
        self.valid = valid


@dataclass(frozen=True, slots=True)
class ChangeItems:
    """Applies an operation to each named item. Nothing changes unless every name is valid.

    Outbox messages are changed in the order of publishing, and other items in the order of `names`. An error about one
    of several names has no advice, because the option that would solve it would apply to all of them.
    """

    operation: Operation
    names: Sequence[str]

    async def run(self, attempt: Attempt[Pending]) -> None:
        names, audit = self.names, attempt.audit
        if len(names) > MAX_NAMES:
            raise InvalidRequest(f"At most {MAX_NAMES:,} items can be changed at once, but {len(names):,} are named.")

        change = partial(self.operation.change, attempt.services)
        if self.operation.takes_search:
            change = partial(change, search=MessageSearch(attempt.services, names))
        items = await self._checked(change, attempt)
        attempt.select(items)
        attempt.name_count = len(names)
        if audit:
            audit.checked = attempt.seen

        for item in sorted(items, key=lambda item: item.published or ()):
            refused = attempt.risks.refuse(item.risks)
            changed = await self._changed(change, item, audit) if audit and not refused else item
            result = replace(changed, risks=item.risks, refused=refused)
            attempt.report(result, row_of(result, attempt.label(self.operation.outcome), self.operation.consequence))

    async def _checked(self, change: _Step, attempt: Attempt[Pending]) -> list[Pending]:
        """Try the change on every name, and return the distinct items."""
        items: dict[str, Pending] = {}
        errors: dict[str, InvalidRequest] = {}
        for name in dict.fromkeys(self.names):
            try:
                items[name] = await change(name, None)
            except Misconfigured:
                raise
            except InvalidRequest as error:
                errors[name] = error

        if len(self.names) > 1 or attempt.confirmed:
            earlier_try = EarlierTry(attempt.services, self.operation.verb, self.operation.parameters)
            finished = await earlier_try.finished([name for name in errors if not isinstance(errors[name], Ambiguous)])
            attempt.report_finished(finished)
            errors = {name: error for name, error in errors.items() if name not in finished}

        if errors and len(self.names) == 1:
            raise errors[self.names[0]]
        if errors:
            invalid = group_by(errors, lambda name: errors[name].problem)
            problems = " ".join(f"{', '.join(affected)}: {problem}" for problem, affected in invalid.items())
            # The full name would hide a wrong guess.
            valid = [name if item.risks else item.full_name for name, item in items.items()]
            raise InvalidNames(f"Nothing was changed, because of these names. {problems}", valid)
        return list({item.place: item for item in items.values()}.values())

    async def _changed(self, change: _Step, item: Pending, audit: Audit) -> Pending:
        if len(self.names) == 1:
            return await change(self.names[0], audit)
        try:
            return await change(item.name, audit)
        except InvalidRequest as error:
            if not error.arguments:
                raise
            raise InvalidRequest(f"{item.name}: {error.problem}") from error


@dataclass(frozen=True, slots=True)
class Release:
    """Frees the oldest keys of a `once` function that a crash had stopped by `time`."""

    function: str
    time: datetime

    async def run(self, attempt: Attempt[Pending]) -> None:
        services = attempt.services
        owner = once_keys.once_name(services, self.function) or self.function
        operation = resolving(services, owner, None)
        stopped = {item.name: item for item in await once_keys.find(services)}
        earlier_try = EarlierTry(services, operation.verb, operation.parameters)
        await earlier_try.note(attempt.audit.why if attempt.audit else None, attempt.gaps, left=stopped)

        listed = [item.name for item in once_release.stopped_by(list(stopped.values()), owner, self.time)]
        names = list(attempt.confirmed.changes) if attempt.confirmed else listed[:MAX_NAMES]
        if not names:
            problem = " ".join([once_release.none_stopped(self.function), *attempt.gaps.notes])
            raise InvalidRequest(problem, LIST_CALLS.arguments, advice="See the list.")

        attempt.left_out = len(set(listed).difference(names))
        await ChangeItems(operation, names).run(attempt)


class Relist:
    """Lists the calls again that version 0.1.0 left out. It changes each marker as its scan finds it."""

    async def run(self, attempt: Attempt[Pending]) -> None:
        if attempt.audit:
            attempt.audit.checked |= attempt.shown or {}
        async for item in effects.relist(attempt.services, attempt.audit, attempt.gaps):
            attempt.select([item])
            attempt.report(item, row_of(item, attempt.label("relisted")))


def row_of(item: Pending, outcome: str, usual_consequence: str = "") -> Row:
    remarks = [risk.text for risk in item.risks]
    row = Row(item.full_name, outcome, "", partitions=[item.partition], remarks=remarks, cause=Cause.of_item(item))
    if item.refused:
        return replace(row, outcome="skipped", detail=refusal_of(item.refused), changes=False)

    consequence = once_keys.SEND_AGAIN if item.state == once_keys.FINISHED else item.consequence or usual_consequence
    sentences = [f"Message {item.message_id} ({item.owner}).", item.calls_text, consequence]
    return replace(row, detail=" ".join(filter(None, sentences)))
