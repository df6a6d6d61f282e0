"""Tests which messages a subscription's rules deliver under `Harness`, and its advice when they exclude one."""

import json
import re

import pytest

from shared import Ignored, Processed, Reason
from shared.app import IdempotentApp, Topology
from shared.testing import Harness


@pytest.mark.parametrize("rule", [{"sqlExpression": "region = 'eu'"}, {"correlationFilter": {"to": "west"}}])
async def test_a_subscription_with_another_filter_than_the_subject_gets_every_message(rule):
    topology = Topology.from_json({"topics": {"events": {"subscriptions": {"eu": {"rules": {"only": rule}}}}}})
    app = IdempotentApp(database="shop", topology=topology)

    @app.on_subscription("events", "eu", container=app.container("box", partition_key="/owner"), partition="owner")
    async def receive(message: dict, work): ...

    assert await Harness(app).send("events", {"owner": "a"}, subject="Placed") == Processed(None)


def structured(kind):
    return {"body": {"specversion": "1.0", "id": kind, "source": "shop", "type": kind, "data": {"owner": "a"}}}


def binary(kind):
    attributes = {"specversion": "1.0", "id": kind, "source": "shop", "type": kind}
    return {"body": {"owner": "a"}, "properties": {f"cloudEvents:{name}": each for name, each in attributes.items()}}


PLACED = {"placed": {"correlationFilter": {"label": "order.placed"}}}


def billing(listed=None, **options):
    """`listed` is the subscription's entry in topology.json. Without it, the subscription is new."""
    subscriptions = {} if listed is None else {"billing": listed}
    topology = Topology.from_json({"topics": {"events": {"subscriptions": subscriptions}}})
    app = IdempotentApp(database="shop", strict=True, topology=topology)
    box = app.container("box", partition_key="/owner")

    @app.on_subscription("events", "billing", subject="order.placed", container=box, partition="owner", **options)
    async def bill(message: dict, work): ...

    return Harness(app)


@pytest.mark.parametrize("subject", [None, ""])
@pytest.mark.parametrize("event", [structured, binary])
async def test_an_event_without_a_subject_is_processed_by_its_type(event, subject):
    assert await billing().send("events", subject=subject, **event("order.placed")) == Processed(None)


@pytest.mark.parametrize(
    ("message", "cause"),
    [({"body": {"owner": "a"}}, "has no type"), (structured("order.paid"), "No handler takes the type 'order.paid'")],
)
async def test_any_other_message_without_a_subject_is_rejected(message, cause):
    harness = billing()

    await harness.send("events", **message)

    (rejected,) = harness.rejected()
    assert rejected.reason is Reason.MALFORMED
    assert cause in rejected.description


async def test_an_event_of_an_ignored_type_is_not_rejected():
    assert isinstance(await billing(ignore=["order.paid"]).send("events", **structured("order.paid")), Ignored)


async def test_a_message_without_a_subject_blocks_no_session():
    harness = billing(sessions=True)

    with pytest.raises(LookupError, match="accepts subject=None"):
        await harness.send("events", {"owner": "a"}, session_id="s")

    assert await harness.send("events", {"owner": "a"}, subject="order.placed", session_id="s") == Processed(None)


@pytest.mark.parametrize("sessions", [False, True])
@pytest.mark.parametrize("event", [structured, binary])
async def test_the_advice_for_an_event_without_a_subject_gets_it_processed(event, sessions):
    message = event("order.placed") | {"session_id": "s"}
    with pytest.raises(LookupError) as raised:
        await billing({"rules": PLACED, "requiresSession": sessions}).send("events", **message)

    entry = re.search(r'add (".*?\})', str(raised.value))[1]
    advised = billing({"rules": PLACED | json.loads(f"{{{entry}}}"), "requiresSession": sessions})

    assert await advised.send("events", **message) == Processed(None)


async def test_a_message_with_another_subject_gets_no_advice_about_events():
    with pytest.raises(LookupError, match=r"send it to 'events/billing'\.$"):
        await billing().send("events", {"owner": "a"}, subject="order.paid")
