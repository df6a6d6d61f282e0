"""Lists and resolves the stopped keys of `once` functions, whose work may or may not be done, and frees finished keys.

A table has no index with which to find them. But a key is stopped only when a message is parked for it.
"""

import re
from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime
from enum import Enum
from itertools import batched
from typing import cast

from ....app import Service
from ....app.once import results
from ....idempotency import Document, Done, Marker, Reason
from ....idempotency.once import Once
from ...audit.trail import DISCARDED, Audit
from ...commands import Action, Command
from ...environment.cosmos_queries import Stored
from ...environment.services import Services
from ...environment.sources import once_sources
from ...errors import Gaps, InvalidRequest, gather
from ...next_steps import OTHER_READERS, Step
from ...pending import Pending, changing
from ..causes import cause_of
from ..copies.age import KeyLifetime
from ..model import Selection
from ..sources.parked import ParkedEvents
from .release import with_release

IN_DOUBT = "in-doubt call"
FINISHED = "finished"
SEND_AGAIN = (
    "The key is free, but nothing runs by itself. If the message is parked, take the step that the status shows. "
    f"Otherwise send it again. {OTHER_READERS}"
)
_DIGEST = re.compile(r"[0-9a-f]{40}")
_READS_AT_ONCE = 100
_IF_DONE = (
    "Find out whether the work was done. If not, you can do it by hand, but only while the key is stopped. "
    "Once it is done, record the JSON that a copy gets as its result, such as null. "
    "That does not write the function's output bindings."
)
_IF_NOT_DONE = "If the work was not done, and its message can still run again, free the key."
_ONLY_A_MESSAGE = "From now on, only a message may do its work."


class KeyState(Enum):
    """What the marker of a key shows. The value says so to an operator."""

    FREE = "Its key is free"
    CLAIMED = "Its function may have run (see its history)"
    """A call has crashed, or is still running."""
    STOPPED = "Its key is stopped"
    FINISHED = "Its key is finished"
    UNREADABLE = "The state of its key cannot be read"

    @classmethod
    def of(cls, marker: Marker | None) -> "KeyState":
        if marker is None:
            return cls.FREE
        if marker.claim is None:
            return cls.FINISHED
        return cls.STOPPED if marker.claim.refusal else cls.CLAIMED


async def find(services: Services) -> list[Pending]:
    functions = services.once_functions
    if not functions:
        return []

    listed_at = datetime.now(UTC)
    source = ParkedEvents(services)
    uncertain = await source.find(Selection(reason=Reason.UNCERTAIN, settled=True))
    rows = [row for row in uncertain if row.consumer in functions]
    waiting = await source.identified([row for row in rows if not row.state])

    # Only a discard settles a message while its key is stopped. `Gaps` passes over one whose content was erased.
    discarded = await source.identified([row for row in rows if row.state == DISCARDED], Gaps())

    parked_at: dict[tuple[str, str], datetime] = {}
    for row in sorted([*waiting, *discarded], key=lambda row: row.since):
        for key in row.keys:
            parked_at.setdefault((row.consumer, key), row.since)

    found: list[Pending] = []
    for some in batched(parked_at, _READS_AT_ONCE):
        items = await gather(resolvable(services, function, key) for function, key in some)
        found += [item for item in items if item and item.state == IN_DOUBT]

    # If parking fails, a stopped key first appears in the list with a later copy.
    listed = [replace(item, since=max(item.since, parked_at[item.owner, item.name])) for item in found]
    return with_release(listed, listed_at)


def once_name(services: Services, name: str) -> str | None:
    """Return the `once` name that `name` stands for. It may also be the name of exactly one function."""
    functions = services.once_functions
    if name in functions:
        return name
    found = {each.owner for each in once_sources(services) if each.function == name}
    found |= {owner for owner, each in functions.items() if each.wrapper.__name__ == name}
    return found.pop() if len(found) == 1 else None


async def marker_of(services: Services, function: str, key: str | None) -> Marker | None:
    """Read the marker of a key. A message whose key is unknown has none."""
    found = await _read(services, function, key) if key else None
    return found[1] if found else None


async def _read(services: Services, function: str, key: str) -> tuple[Document, Marker] | None:
    async with services.calling(Service.COSMOS):
        return await keys_of(services, function).read(key)


async def state_of(services: Services, function: str, key: str | None) -> KeyState:
    return KeyState.of(await marker_of(services, function, key))


async def resolvable(services: Services, function: str, key: str) -> Pending | None:
    """Return the key if it is stopped or finished."""
    if not _DIGEST.fullmatch(key) or (found := await _read(services, function, key)) is None:
        return None
    document, marker = found
    stop = marker.claim.refusal if marker.claim else None
    if marker.claim and not stop:
        return None
    container = services.once_functions[function].declaration.container.name
    partition, _ = keys_of(services, function).place_of(key)
    call: Mapping[str, object] = {"effect": function, "state": "in-doubt", "idempotency_key": key}
    resolving = Command(Action.RESOLVE, (key,), operand=function)
    not_done = Step(_IF_NOT_DONE, replace(resolving, is_done=False), takes_many=True)
    return Pending(
        name=key,
        owner=function,
        message_id=marker.message_id,
        partition=partition,
        since=marker.processed_at,
        state=IN_DOUBT if stop else FINISHED,
        description=cause_of(stop.description) if stop else "",
        next_step=Step(_IF_DONE, replace(resolving, is_done=True), not_done),
        stored=Stored(container, partition, {**document.body, "_etag": document.etag}),
        calls=[{**call, "result": None, "expected_result": "what the function returns", "detail": None}],
    )


async def resolve(
    services: Services, item: Pending, audit: Audit | None, result: Done | None, *, correct: bool
) -> Pending:
    """Finish a stopped key with `result`, or free it if `result` is None. `correct` allows freeing a finished key."""
    if item.state == FINISHED and (result or not correct):
        advice = "To let its function run again, correct it to not done."
        raise InvalidRequest("is finished.", ("--not-done", "--correct"), advice=advice, name=item.name)
    function = item.owner
    text, problems = results.record(str, result.result, {}) if result else (None, [])
    for problem in problems:
        raise InvalidRequest(f"Cannot record {problem}.")
    if audit:
        action = "correct" if correct else "resolve"
        parameters = {"effect": function, "done": result is not None, **({"result": result.result} if result else {})}
        async with changing(services, audit, action, item, parameters):
            marker, etag = cast(Marker, item.stored.marker), item.stored.body["_etag"]
            await keys_of(services, function).resolve(marker, etag, Done(text) if result else None)
    return item if result else replace(item, consequence=_ONLY_A_MESSAGE)


def lifetime_of_keys(services: Services, function: str) -> KeyLifetime:
    keys = keys_of(services, function)
    return KeyLifetime(keys.placement, services.earlier_retentions.get(function), keys.clock)


def keys_of(services: Services, function: str) -> Once:
    declaration = services.once_functions[function].declaration
    return services.runtime.once(declaration)
