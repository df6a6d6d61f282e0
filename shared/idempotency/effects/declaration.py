"""Calls that cannot join the transaction, such as a payment: what a consumer declares of them.

What is staged is undone where its commit fails; such a call is not. So it is claimed before it is made, made with a key
that lets the other side recognise a repetition, and confirmed with the commit. Whoever finds a claim without its end
asks the other side, repeats with the same key where that is safe, or leaves it to a person.
"""

import hashlib
import json
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from typing import Protocol, runtime_checkable

from ..errors import TransientFailure, Unaccounted, Uncertain
from ..markers.claims import EffectRecord
from ..outcome import Json
from .results import MAX_RESULT_BYTES, Shape, describe, mismatch, size_of, storable

MAX_STEPS = 500
"""For one message. Every step rewrites the claim with all earlier steps, so the cost grows quadratically."""
_KEY_VERSION = "effect 1"
_LONGEST_ITEM = 200
"""Characters in a step's `key`: enough for an id, and `MAX_STEPS` of them fit in a marker beside the results."""
_LONGEST_REPR = 1_000
"""Characters kept of an invalid result, for the operator who enters a valid one."""
_MOST_NAMED = 5
"""Steps named in a dead-letter description, which has a size limit."""


@dataclass(frozen=True, slots=True)
class Done:
    """The provider has completed the call."""

    result: Json
    """The value that `perform` returns for this call."""


class CannotSay(Exception):
    """Raise from a look-up when the provider cannot tell whether a call happened."""


class NotPerformed(TransientFailure):
    """Raise from `perform` when the call certainly did not happen and can be retried, such as after HTTP 429."""


type Perform = Callable[[str], Awaitable[Json]]
"""Makes the call with the given idempotency key. Raises a `Rejection` for a final refusal, or `NotPerformed`. Any other
exception leaves the call in doubt."""
type LookUp = Callable[[str], Awaitable[Done | None]]
"""Asks the provider about an idempotency key. Returns None if the call did not happen and is not in progress. Raises
`CannotSay`, or `TransientFailure` if the provider is unavailable."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Effect:
    """Declares an external call that a handler makes with `work.effect`."""

    name: str
    """Part of the idempotency key: renaming an effect repeats it for messages that have not committed."""
    look_up: LookUp | None = None
    """Finds the outcome of an in-doubt call. None if the provider has no such API."""
    keys_honoured_for: timedelta = timedelta()
    """How long the provider deduplicates calls by idempotency key. Zero if it ignores keys."""
    deadline: timedelta = timedelta(seconds=30)
    """The timeout of one call or look-up."""
    result_shape: Shape | None = field(default=None, hash=False)
    """The result that the handler needs, such as `{"chargeId": str}`. A result from an operator must match it."""

    @property
    def expected_result(self) -> str | None:
        """`result_shape` as operators see it."""
        return None if self.result_shape is None else describe(self.result_shape)

    def check_result(self, result: Json) -> None:
        """Raises `ValueError` if `result` does not match `result_shape`."""
        if self.result_shape is not None and (difference := mismatch(result, self.result_shape)):
            raise ValueError(f"Invalid result for effect {self.name}: {difference}. Expected {self.expected_result}.")

    def is_honoured(self, begun: EffectRecord, now: datetime, skew: timedelta) -> bool:
        """Whether the provider will still know the key when a call that is made now arrives."""
        return now < begun.begun_at + self.keys_honoured_for - self.deadline - skew

    def __post_init__(self) -> None:
        if not self.name or self.deadline <= timedelta() or self.keys_honoured_for < timedelta():
            raise ValueError("An effect needs a name, a positive `deadline` and a `keys_honoured_for` of zero or more.")
        if self.result_shape is not None:
            describe(self.result_shape)


@dataclass(frozen=True, slots=True, kw_only=True)
class Claims:
    """Lease settings for messages that have effects."""

    lease: timedelta = timedelta(seconds=30)
    """How long a claim lasts. It is renewed during a call. After a crash the message waits this long, plus `skew`."""
    skew: timedelta = timedelta(minutes=1)
    """The largest expected difference between the clocks of two workers."""

    def __post_init__(self) -> None:
        if self.lease <= timedelta() or self.skew < timedelta():
            raise ValueError("Claims need a positive `lease` and a `skew` of zero or more.")


class Effects(Protocol):
    """Performs the effects of one message."""

    async def effect(self, name: str, perform: Perform) -> Json:
        """As `UnitOfWork.effect`."""
        ...


@runtime_checkable
class RecordedEffects(Protocol):
    """`Effects` that also have keyed steps and can be asked for recorded results."""

    async def effect(self, name: str, perform: Perform, key: str | int | None = None) -> Json:
        """As `UnitOfWork.effect`."""
        ...

    async def completed_effect(self, name: str, key: str | int | None = None) -> Done | None:
        """As `UnitOfWork.completed_effect`."""
        ...


def step_id(name: str, key: object) -> str:
    """Identifies a call within its message. Raises `TypeError` or `ValueError` for an unusable key."""
    if key is None:
        return name
    if not isinstance(key, str | int):
        raise TypeError(f"The key of effect {name} is a {type(key).__name__}. Pass the item's id as str or int.")
    item = str(key)
    if not (0 < len(item) <= _LONGEST_ITEM and item.isprintable()):
        raise ValueError(f"The key of effect {name} must have 1 to {_LONGEST_ITEM} printable characters.")
    return f"{name}[{item}]"


def effect_name(step: str, record: EffectRecord) -> str:
    """The name that `step_id` was given."""
    return step if record.item is None else step.removesuffix(f"[{record.item}]")


def effect_of(declared: Iterable[Effect], step: str, record: EffectRecord) -> Effect | None:
    """The declaration of a recorded step; None if a deployment has removed it."""
    name = effect_name(step, record)
    return next((effect for effect in declared if effect.name == name), None)


def with_result(records: Mapping[str, EffectRecord], step: str, result: object) -> EffectRecord:
    """The record of a step that has completed. It can be stored whatever the call returned."""
    room = MAX_RESULT_BYTES - size_of([record.result for other, record in records.items() if other != step])
    try:
        return replace(records[step], done=True, result=storable(result, room), invalid=None)
    except ValueError as error:
        return replace(records[step], done=True, result=ascii(result)[:_LONGEST_REPR], invalid=str(error))


def idempotency_key(partition: str, message: str, effect: str) -> str:
    """40 hexadecimal digits, the same for every delivery, attempt and worker, and no other effect's.

    `partition`: where the message has its marker. Messages of one key in two partitions are two messages. `message`:
    digest of that key. `effect`: the step id.
    """
    return hashlib.sha256(json.dumps([_KEY_VERSION, partition, message, effect]).encode()).hexdigest()[:40]


def uncertain(effect: str, begun: EffectRecord, key: str) -> Uncertain:
    """The rejection for a call that stays in doubt."""
    since = begun.begun_at.isoformat(timespec="seconds")
    return Uncertain(
        f"Effect {effect} started at {since} with idempotency key {key}, and its outcome is unknown. "
        "Check with the provider, run `effects resolve`, then resubmit the message."
    )


def unaccounted(steps: Collection[str], cause: str, detail: str = "") -> Unaccounted:
    """The rejection for completed calls that no commit accounts for."""
    more = f" and {len(steps) - _MOST_NAMED} more" if len(steps) > _MOST_NAMED else ""
    return Unaccounted(
        f"Effect {', '.join(sorted(steps)[:_MOST_NAMED])}{more} completed, but {cause}. Nothing was committed. "
        "Reverse the call and run `effects close`, or fix the cause, run `effects lift` and resubmit the message."
        + (f" Cause: {detail}" if detail else "")
    )
