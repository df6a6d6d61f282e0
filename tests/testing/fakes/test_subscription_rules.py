"""Tests which messages a subscription's rules deliver under `Harness`, and its advice when they exclude one."""

import json
import re

import pytest

from shared import BodyField, Ignored, Processed, Reason
from shared.app import IdempotentApp, Topology
from shared.app.topology.rules import NO_SUBJECT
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
@pytest.mark.parametrize("sessions", [False, True])
async def test_an_event_without_a_subject_is_processed_by_its_type(sessions, event, subject):
    harness = billing(sessions=sessions)

    assert await harness.send("events", subject=subject, session_id="s", **event("order.placed")) == Processed(None)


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


@pytest.mark.parametrize("message", [{"body": {"owner": "a"}}, structured("order.paid"), binary("order.paid")])
async def test_any_other_message_without_a_subject_blocks_no_session(message):
    harness = billing(sessions=True)

    assert isinstance(await harness.send("events", session_id="s", **message), Ignored)
    assert await harness.send("events", {"owner": "a"}, subject="order.placed", session_id="s") == Processed(None)


async def test_a_session_still_rejects_a_subject_that_no_handler_takes():
    outcome = await billing(sessions=True).send("events/billing", {"owner": "a"}, subject="order.paid", session_id="s")

    assert outcome.reason is Reason.MALFORMED


async def test_the_subject_does_not_stand_in_for_a_type_that_subject_from_has_read():
    harness = billing({"rules": PLACED}, subject_from=BodyField("type"))

    outcome = await harness.send("events", {"owner": "a", "type": "order.paid"}, subject="order.placed")

    assert outcome.reason is Reason.MALFORMED


async def test_a_session_skips_nothing_for_a_rule_that_the_user_has_named():
    harness = billing({"rules": PLACED | {"no-subject": NO_SUBJECT}, "requiresSession": True})

    assert (await harness.send("events", {"owner": "a"}, session_id="s")).reason is Reason.MALFORMED


@pytest.mark.parametrize("broken", [{"id": None}, {"data": {}}])
async def test_a_session_rejects_an_invalid_event_of_a_handled_type(broken):
    harness = billing(sessions=True)
    body = structured("order.placed")["body"] | broken

    await harness.send("events", body, session_id="s", content_type="application/cloudevents+json")

    assert len(harness.rejected()) == 1


@pytest.mark.parametrize("sessions", [False, True])
@pytest.mark.parametrize("event", [structured, binary])
async def test_the_advice_for_an_event_without_a_subject_gets_it_processed(event, sessions):
    message = event("order.placed") | {"session_id": "s"}
    with pytest.raises(LookupError) as raised:
        await billing({"rules": PLACED, "requiresSession": sessions}).send("events", **message)

    entry = re.search(r'add (".*?\})', str(raised.value))[1]
    advised = billing({"rules": PLACED | json.loads(f"{{{entry}}}"), "requiresSession": sessions})

    assert await advised.send("events", **message) == Processed(None)
    assert isinstance(await advised.send("events", {"owner": "a"}, session_id="s"), Ignored) == sessions


async def test_a_message_with_another_subject_gets_no_advice_about_events():
    with pytest.raises(LookupError, match=r"send it to 'events/billing'\.$"):
        await billing().send("events", {"owner": "a"}, subject="order.paid")
