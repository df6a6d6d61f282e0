"""The types with which a consumer declares its effects: external calls, such as payments, that cannot be committed.

A failed commit discards the staged writes, but cannot undo an external call. Each call (a step) is therefore recorded
beforehand in a claim, which is an early version of the message's marker. The call carries an idempotency key that lets
the provider recognise a repetition, and the commit confirms the call. A worker that finds an unconfirmed claim asks the
provider for the outcome, repeats the call with the same key if that is safe, or leaves the decision to an operator.
"""

import hashlib
import json
import sys
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from typing import Any, Protocol

from ..diagnostics.description import Code, Description, advice, description_of, joined
from ..errors import Rejection, Superseded, TooOldToCompare, TransientFailure, Unaccounted, Uncertain
from ..markers.claims import Claim, EffectRecord, StepState
from ..outcome import Json
from .effect_results import MAX_RESULT_BYTES, Shape, describe, mismatch, size_of, storable

MAX_STEPS = 500
"""The maximum number of steps for one message.

Every step rewrites the claim with all earlier steps, so the cost grows quadratically.
"""
HONOUR_KEYS = (
    "To resolve later calls without an operator, give the Effect a look_up, or keys_honoured_for= if the provider "
    "deduplicates by idempotency key, or repeatable=True if a second call is better than none."
)
"""The advice for a call in doubt whose effect has neither option. They do not help a call that is already rejected."""
_LONGEST = timedelta(days=36_500)
"""A longer duration, such as `timedelta.max`, counts as this one, so that it can be added to a date."""
_KEY_VERSION = "effect 1"
_MAX_KEY_LENGTH = 200
"""The maximum length of a step's `key`. An id fits, and `MAX_STEPS` such keys fit in a marker beside the results."""
_MAX_NAMED_STEPS = 5
"""A dead-letter description names at most this many steps, because its size is limited."""


@dataclass(frozen=True, slots=True)
class Done:
    """The answer of a `look_up` function for a completed call. `result` is what `perform` would have returned."""

    result: dict[str, Json] | Any
    """The value that `perform` returns for this call."""


class CannotSay(Exception):
    """Raise this from `look_up` when the provider cannot determine whether a call happened."""


class NotPerformed(TransientFailure):
    """Raise this in an effect's function, or under `once`, if the call certainly did not happen. It is then retried.

    That is certain if no connection was made, or after HTTP 429. It is not certain after a timeout or a 5xx response.

    If this exception's cause is a timeout or a lost connection, the call is in doubt all the same. If that cause came
    before the call, as from a request for a token, write `raise NotPerformed(...) from None`.
    """


type Perform = Callable[[str], Awaitable[Json]]
"""The function that `work.effect` calls with an idempotency key, to make the external call.

It raises a `Rejection` if the provider refuses permanently, or `NotPerformed` if the call did not happen. Any other
exception leaves the call in doubt, which means that its outcome is unknown.
"""
type LookUp = Callable[[str], Awaitable[Done | None] | Done | None]
"""A function that asks the provider about an idempotency key. It must be async unless the handler is a `def`.

It returns `Done(result)` if the call happened, and None if the provider knows no such call. The library relies on None
only after the effect's `deadline`, because until then the call may still be in progress. Raise `CannotSay` if the
provider cannot determine the outcome, or `TransientFailure` if the provider is unavailable.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Effect:
    """Declares an external call that a handler makes with `work.effect`.

    By default, a call whose outcome is unknown, for example after HTTP 503, waits for an operator. It is resolved
    automatically if the provider deduplicates by the idempotency key and you set `keys_honoured_for=`, or if
    `look_up=` can ask the provider about that key.

    With `repeatable=True`, such a call is simply made again, possibly after a later message's call. So do not use that
    option for a call that overwrites a value, unless the consumer has `sessions=True`.
    """

    name: str
    """The name to pass to `work.effect`. It is part of the idempotency key, so renaming an effect repeats its call for
    messages that have not committed yet."""
    look_up: LookUp | None = None
    """Asks the provider about a call whose outcome is unknown. Leave it None if the provider has no such API."""
    keys_honoured_for: timedelta = timedelta()
    """How long the provider deduplicates calls by idempotency key. Leave it zero if the provider ignores keys."""
    deadline: timedelta = timedelta(seconds=30)
    """The timeout of one call or look-up. After a call has failed or timed out, the provider may still carry it out.
    The library assumes that this happens no later than `deadline` after the failure."""
    result_shape: Shape | None = field(default=None, hash=False)
    """The fields and types of the call's result, such as `{"chargeId": str}`. If an operator enters the result of a
    call whose outcome was unknown, that result must have this shape."""
    repeatable: bool = False
    """Whether the call is costly but safe to repeat, such as a call to a language model. If the handler runs again with
    the same `request`, it gets the recorded result. After a failure, a crash or a change of `request`, the call is made
    again without waiting for an operator."""

    @property
    def expected_result(self) -> str | None:
        """The text of `result_shape` that is shown to operators."""
        return None if self.result_shape is None else describe(self.result_shape)

    def check_result(self, result: Json) -> None:
        """Raises `ValueError` if `result` does not match `result_shape`."""
        if self.result_shape is not None and (difference := mismatch(result, self.result_shape)):
            raise ValueError(f"Invalid result for effect {self.name}: {difference}. Expected {self.expected_result}.")

    def is_honoured(self, begun: EffectRecord, now: datetime, skew: timedelta) -> bool:
        """Return whether the provider will still recognise the idempotency key when a call that starts now arrives."""
        return now < begun.begun_at + self.keys_honoured_for - self.deadline - skew

    def in_flight_until(self, begun: EffectRecord, claim: Claim) -> datetime:
        """Return until when an in-doubt call of a stored claim may still take effect, on its worker's clock.

        If the worker did not record when the call failed, it stopped waiting for it at the latest when its lease ended.
        """
        return begun.in_flight_until or claim.until + self.deadline

    def __post_init__(self) -> None:
        if not self.name or self.deadline <= timedelta() or self.keys_honoured_for < timedelta():
            raise ValueError("An effect needs a name, a positive `deadline` and a `keys_honoured_for` of zero or more.")
        if self.repeatable and (self.look_up or self.keys_honoured_for):
            raise ValueError(
                f"Effect {self.name} is repeatable, so a call in doubt is made again. Remove `look_up` and "
                "`keys_honoured_for`, or remove `repeatable=True` if the call must not happen twice."
            )
        if self.result_shape is not None:
            describe(self.result_shape)

        object.__setattr__(self, "keys_honoured_for", min(self.keys_honoured_for, _LONGEST))
        object.__setattr__(self, "deadline", min(self.deadline, _LONGEST))


@dataclass(frozen=True, slots=True, kw_only=True)
class Claims:
    """The lease settings for claims. A claim reserves a message for one worker while its effects run."""

    lease: timedelta = timedelta(seconds=30)
    """How long a claim lasts unless it is renewed, which happens automatically during a call.

    After a crash, the message waits this long plus `skew`.
    """
    skew: timedelta = timedelta(minutes=1)
    """The largest expected difference between the clocks of two workers."""

    def __post_init__(self) -> None:
        if self.lease <= timedelta() or self.skew < timedelta():
            raise ValueError("Claims need a positive `lease` and a `skew` of zero or more.")

        object.__setattr__(self, "lease", min(self.lease, _LONGEST))
        object.__setattr__(self, "skew", min(self.skew, _LONGEST))


class Effects(Protocol):
    """Performs the effects of one message."""

    async def effect(self, name: str, perform: Perform, key: str | int | None = None) -> Json:
        """Make an external call or return its recorded result. See `UnitOfWork.effect`."""
        ...

    async def completed_effect(self, name: str, key: str | int | None = None) -> Done | None:
        """Return the result of a call that has already completed. See `UnitOfWork.completed_effect`."""
        ...


def step_id(name: str, key: object) -> str:
    """Return the id of a call within its message. Raises `TypeError` or `ValueError` for an unusable key."""
    if key is None:
        return name
    if not isinstance(key, str | int):
        raise TypeError(f"The key of effect {name} is a {type(key).__name__}. Pass the item's id as str or int.")

    item = str(key)
    if not (0 < len(item) <= _MAX_KEY_LENGTH and item.isprintable()):
        raise ValueError(f"The key of effect {name} must have 1 to {_MAX_KEY_LENGTH} printable characters.")
    return f"{name}[{item}]"


def effect_name(step: str, record: EffectRecord) -> str:
    """Return the effect name from which `step_id` built this step's id."""
    return step if record.item is None else step.removesuffix(f"[{record.item}]")


def effect_of(declared: Iterable[Effect], step: str, record: EffectRecord) -> Effect | None:
    """Return the declaration of a recorded step, or None if a deployment has removed the effect."""
    name = effect_name(step, record)
    return next((effect for effect in declared if effect.name == name), None)


def leaves_doubt_to_operator(effect: Effect | None) -> bool:
    """Whether a declared effect has no way to find out about a call in doubt, or to repeat it."""
    return effect is not None and not (effect.look_up or effect.keys_honoured_for)


def with_result(records: Mapping[str, EffectRecord], step: str, result: object) -> EffectRecord:
    """Return the step's record, marked as completed. The record can be stored whatever the call returned."""
    others = [record.result for other, record in records.items() if other != step and not record.repeatable]
    room = MAX_RESULT_BYTES - size_of(others)
    record = replace(records[step], done=True, in_flight_until=None)

    try:
        return replace(record, result=storable(result, sys.maxsize if record.repeatable else room), invalid=None)
    except ValueError as error:
        # The text of the result could contain a secret, as that of a payment provider's response object can.
        return replace(record, result=f"<{type(result).__name__}>", invalid=str(error))


def worth_storing(records: Mapping[str, EffectRecord]) -> dict[str, EffectRecord]:
    """Return the steps to store in a claim. A repeatable step is stored only with a result for which there is room."""
    stored = {step: record for step, record in records.items() if not record.repeatable}
    reusable = {
        step: record for step, record in records.items() if record.repeatable and record.state is StepState.DONE
    }

    if reusable:
        room = MAX_RESULT_BYTES - size_of([record.result for record in stored.values()])
        for step, record in reusable.items():
            size = size_of(record.result)
            if size <= room:
                stored[step] = record
                room -= size
    return stored


def idempotency_key(partition: str, message: str, effect: str) -> str:
    """Return a step's key: 40 hexadecimal digits that are the same for every delivery, attempt and worker.

    `message` is the digest of the deduplication key, and `effect` is the step id, so no two steps share a key.
    `partition` is the marker's partition. It is included because the same deduplication key in two partitions
    identifies two messages.
    """
    return hashlib.sha256(json.dumps([_KEY_VERSION, partition, message, effect]).encode()).hexdigest()[:40]


def uncertain(effect: str, begun: EffectRecord, key: str) -> Uncertain:
    """Build the rejection for a call whose outcome remains unknown."""
    since = begun.begun_at.isoformat(timespec="seconds")
    text = (
        f"Effect {effect} started at {since} with idempotency key {key}, and its outcome is unknown. "
        "Check with the provider, and run `effects resolve`."
    )
    return Uncertain(Description(text, summary=f"Effect {effect} has an unknown outcome."))


def other_request(step: str, key: str) -> Unaccounted:
    """Build the rejection for a completed call whose result the handler wants for another request."""
    cause = "but the handler ran again with another request. Nothing was committed."
    text = (
        f"Effect {step} completed with idempotency key {key}, {cause} "
        "Reverse the call and run `effects close`, or restore the request and run `effects lift`. "
        "If the call also satisfies the new request, run `effects resolve --correct`."
    )
    return Unaccounted(Description(text, summary=f"Effect {step} completed, {cause}"))


def unaccounted(steps: Collection[str], cause: str, ending: Rejection | Superseded | None = None) -> Unaccounted:
    """Build the rejection for completed calls that no commit accounts for. `ending` is what then ended the message."""
    more = f" and {len(steps) - _MAX_NAMED_STEPS} more" if len(steps) > _MAX_NAMED_STEPS else ""
    parts = [
        f"Effect {', '.join(sorted(steps)[:_MAX_NAMED_STEPS])}{more} completed, but {cause}. Nothing was committed.",
        advice(" Reverse the call and run `effects close`, or fix the cause and run `effects lift`."),
    ]
    if ending is not None and str(ending):
        parts += [" Cause: ", description_of(ending)]

    is_overtaken = isinstance(ending, Superseded | TooOldToCompare)
    return Unaccounted(joined(*parts, code=Code.OVERTAKEN if is_overtaken else Code.OTHER))
