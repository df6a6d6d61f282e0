"""A batch ends as its deliveries one by one would: outcomes, exceptions, documents and what is published."""

from contextlib import suppress
from typing import Any
from unittest.mock import ANY, patch

import pytest
from hypothesis import given
from hypothesis import strategies as st

from shared.idempotency import (
    Delivery,
    EntityAsMarker,
    InboxMarker,
    OutboxMessage,
    OutboxStaged,
    Outcome,
    Placement,
    Refused,
    Rejected,
    Superseded,
    TransientFailure,
    UnitOfWork,
)
from shared.idempotency.processing import commit
from tests.support.counter import DAY, Bench, delivery
from tests.support.relaying import EVENTS, unsent_in

PARTITIONS = ("a", "b")
ENTITIES = ("m0", "m1")
"""Documents that messages of these ids create, where an entity carries the marker."""
DOCUMENTS = ("x", "y", *ENTITIES)


async def obey(message: dict[str, Any], work: UnitOfWork) -> Any:
    """Do what the message says, step by step, and answer with what was there; steps that make no sense in this state
    raise."""
    seen = []
    for step, id in message["steps"]:
        seen.append(found := await work.get(id))
        match step:
            case "create":
                work.create({"id": id, "by": message["by"]})
            case "create if absent" if found is None:
                work.create({"id": id, "by": message["by"]})
            case "replace" if found:
                work.replace({"id": id, "by": [found["by"], message["by"]]})
            case "delete" if found and not (message["own"] and id in ENTITIES):  # with it goes the proof
                work.delete(id)
            case "publish":
                work.publish(OutboxMessage(destination="events", body=message["by"].encode()))
            case "refuse":
                raise Refused("no")
            case "refuse if present" if found:
                raise Refused("there")
            case "superseded if present" if found:
                raise Superseded("newer")
            case "later":
                raise TransientFailure("not yet")
            case "bug":
                raise ZeroDivisionError
    if message["own"]:
        work.create({"id": message["own"], "by": message["by"]})
    return {"by": message["by"], "seen": seen}


steps = st.tuples(
    st.sampled_from(
        ["create", "create if absent", "replace", "delete", "publish", "refuse if present", "superseded if present"] * 2
        + ["refuse", "later", "bug"]
    ),
    st.sampled_from(DOCUMENTS),
)
messages = st.fixed_dictionaries(
    {
        "id": st.sampled_from(["m0", "m1", "m2", "m3", "m4"]),
        "content": st.integers(0, 1),
        "steps": st.lists(steps, max_size=3),
        "partition": st.sampled_from([*PARTITIONS, "a", ""]),
        "attempt": st.integers(1, 2),
        "malformed": st.sampled_from([False] * 6 + [True]),
    }
)


def arrival(message: dict[str, Any], entities: bool) -> Delivery:
    body = {
        "by": f"{message['id']} {message['content']}",
        "steps": message["steps"] if message["content"] == 0 else [],
        "own": message["id"] if entities else None,
    }
    raw = b"\xff" if message["malformed"] else None
    return delivery(body, raw=raw, message_id=message["id"], attempt=message["attempt"], account=message["partition"])


WAITS = ANY
"""It ends with the earlier message's exception, or by a marker already read. The store shows that it never ran."""


async def one_by_one(bench: Bench, came: list[Delivery]) -> list[Outcome | str]:
    consumer, ends = bench.consumer(publishes=(EVENTS,)), []
    retried = {}  # an ordered source delivers nothing past a message that must come again
    for each in came:
        if each.partition_key in retried:
            ends.append(WAITS)
            continue
        try:
            ends.append(shown(await consumer.consume(each, retry_budget=0)))
        except (TransientFailure, ZeroDivisionError, ValueError, LookupError) as error:
            ends.append(retried.setdefault(each.partition_key, type(error).__name__))
    return ends


async def together(bench: Bench, came: list[Delivery]) -> list[Outcome | str]:
    """What the hook is told of each: the call itself raises the first exception only."""
    with suppress(TransientFailure, ZeroDivisionError, ValueError, LookupError):
        await bench.consumer(publishes=(EVENTS,)).consume_all(came, retry_budget=0)
    told = {id(event.delivery): event for event in bench.events if type(event).__name__ == "DeliveryEnded"}
    ended = [told[id(each)] for each in came]
    return [shown(end.outcome) if end.outcome else type(end.error).__name__ for end in ended]


def shown(outcome: Outcome) -> Any:
    """Without what differs by chance: when it was, and which words a refusal has."""
    match outcome:
        case Rejected(reason=reason):
            return reason
        case _:
            return type(outcome).__name__, getattr(outcome, "result", None)


async def left(bench: Bench) -> dict[str, Any]:
    """Every document, markers by their key and result, without the attempt ids that differ by chance."""
    found = {}
    for partition in PARTITIONS:
        for id in [*DOCUMENTS, "m2", "m3", "m4"]:
            if document := await bench.memory.read(partition, id):
                body = dict(document.body)
                marker = body.pop("marker", None)
                found[partition, id] = body, marker and (marker["key"], marker["result"])
    return found


async def published(bench: Bench) -> Any:
    """What each partition has published, in order, and what was told of it."""
    found = [(each.partition, each.id, each.message) for each in await unsent_in(bench.memory)]
    told = [(event.key, event.message_id) for event in bench.events if isinstance(event, OutboxStaged)]
    return {name: [each for each in found if each[0] == name] for name in PARTITIONS}, sorted(told)


@pytest.mark.parametrize("entities", [False, True], ids=["inbox marker", "entity as marker"])
@given(
    came=st.lists(messages, min_size=1, max_size=8),
    before=st.lists(messages, max_size=2),
    room=st.sampled_from([100, 5]),
)
async def test_a_batch_ends_as_its_deliveries_one_by_one(entities, came, before, room):
    """Whatever comes, malformed and repeated messages, refusals and bugs among it, after whatever came before, and
    however many commits it takes."""
    placement: Placement = EntityAsMarker(lambda each: each.message_id) if entities else InboxMarker(DAY)
    apart, batched = (Bench(placement=placement, handler=obey) for _ in range(2))
    arrivals = [arrival(message, entities) for message in came]
    for bench in (apart, batched):
        await one_by_one(bench, [arrival(message, entities) for message in before])
    with patch.object(commit, "MAX_OPERATIONS", room), patch.object(commit.Committer, "is_full", False):
        ends = await together(batched, arrivals)
    assert ends == await one_by_one(apart, arrivals)
    assert await left(batched) == await left(apart)
    assert await published(batched) == await published(apart)
