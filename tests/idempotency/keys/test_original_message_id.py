"""Tests the option `trust_original_message_id`, for producers that resend a message with `originalMessageId` set."""

import json
from dataclasses import replace

import pytest

from shared.app import IdempotentApp
from shared.idempotency import Delivery, DeliveryEnded, Replace, State, TransientFailure, UnitOfWork
from shared.operations.failed_messages.copies.edits import Edit
from shared.operations.failed_messages.copies.prediction import Advice, predict
from shared.operations.failed_messages.identification import deliveries_of
from shared.testing import Harness
from shared.transports.event_formats.cloud_events import deliveries_in
from shared.transports.resubmission import as_first_sent, producer_properties, sent_again
from shared.transports.service_bus import QueueConsumer
from tests.support.receiver import Receiver

RESEND = {"originalMessageId": "d1"}
STATES = [None, True, False]


@pytest.mark.parametrize(("trusted", "outcome"), [(None, "Processed"), (True, "Duplicate"), (False, "Processed")])
async def test_the_option_decides_whether_a_resend_is_a_duplicate(caplog, trusted, outcome):
    receiver = Receiver(trust_original_message_id=trusted)
    await receiver.send({}, "d1")
    assert [await receiver.send({}, id, properties=RESEND) for id in ("r1", "r2")] == [outcome] * 2
    assert caplog.text == ""


async def test_reading_a_delivery_twice_does_not_make_a_reply_a_duplicate():
    receiver = Receiver(trust_original_message_id=False)
    await receiver.send({}, "d1")
    (reply,) = deliveries_in(Delivery(source="q", message_id="r1", body=b"{}", properties=RESEND))
    await receiver.consumer.consume_all(deliveries_in(reply))
    assert [each.message_id for each in receiver.processed] == ["d1", "r1"]


async def test_original_source_is_part_of_the_identity():
    receiver = Receiver(trust_original_message_id=True)
    await receiver.consumer.consume(Delivery(source="other", message_id="d1", body=b"{}"))
    assert await receiver.send({}, "r1", properties=RESEND | {"originalSource": "other"}) == "Duplicate"
    assert await receiver.send({}, "r2", properties=RESEND) == "Processed"


@pytest.mark.parametrize("trusted", STATES)
@pytest.mark.parametrize("marker_for", ["r1", "d1"], ids=["ac9d40a", "69464a0"])
async def test_a_resend_with_a_marker_of_identity_version_1_stays_a_duplicate(trusted, marker_for):
    receiver = Receiver(trust_original_message_id=trusted)
    await receiver.send({}, marker_for)
    (ended,) = [each for each in receiver.events if isinstance(each, DeliveryEnded)]
    marker = await receiver.store.read("p", f"marker-{ended.key}")
    body = json.loads(json.dumps(marker.whole).replace('"identityVersion": 2, ', ""))
    assert body != marker.whole
    await receiver.store.commit("p", [Replace(marker.id, body, marker.etag)])
    assert await receiver.send({}, "r1", properties=RESEND) == "Duplicate"


@pytest.mark.parametrize("trusted", STATES)
async def test_a_resend_processed_before_the_option_was_set_stays_a_duplicate(trusted):
    before = Receiver()
    assert await before.send({}, "r1", properties=RESEND) == "Processed"
    after = Receiver(store=before.store, trust_original_message_id=trusted)
    assert await after.send({}, "r1", properties=RESEND) == "Duplicate"


@pytest.mark.parametrize("error", [TransientFailure, ConnectionError, TimeoutError])
async def test_an_outage_in_the_apps_function_does_not_hide_the_marker_of_such_a_resend(error):
    errors = [error("The registry is down.")]

    def partition(delivery):
        if delivery.message_id == "r1" and errors:
            raise errors.pop()
        return "p"

    before = Receiver()
    await before.send({}, "r1", properties=RESEND)
    after = Receiver(store=before.store, trust_original_message_id=True, partition=partition)

    assert await after.send({}, "r1", properties=RESEND) == "Duplicate"
    assert errors == []


@pytest.mark.parametrize("error", [TransientFailure, KeyError, SystemExit])
async def test_a_message_does_not_wait_for_a_body_that_only_an_earlier_release_would_have_read(error):
    def partition(delivery):
        if delivery.body == b"envelope":
            raise error("The registry has no such schema.")
        return "p"

    receiver = Receiver(partition=partition)
    envelope = Delivery(source="q", message_id="m1", body=b"envelope")
    await receiver.consumer.consume(Delivery(source="q", message_id="e1", body=b"data", legacy=((envelope,),)))

    assert [delivery.message_id for delivery in receiver.processed] == ["e1"]


@pytest.mark.parametrize(
    ("properties", "legacy_markers", "calls"), [({}, True, 1), (RESEND, True, 2), (RESEND, False, 1)]
)
async def test_only_a_resend_costs_an_extra_read(properties, legacy_markers, calls):
    receiver = Receiver(trust_original_message_id=True, legacy_markers=legacy_markers)
    assert await receiver.send({}, "r1", properties=properties) == "Processed"
    assert receiver.store_calls == calls


async def test_the_hook_gets_the_delivery_that_was_passed_in():
    """The telemetry hook must not get a copy of the `Delivery`, because tracing and replay compare object identity."""
    receiver = Receiver(trust_original_message_id=True)
    (resend,) = deliveries_in(Delivery(source="q", message_id="r1", body=b"{}", properties=RESEND))
    await receiver.consumer.consume(resend)
    assert receiver.processed[0] is resend


@pytest.mark.parametrize("trusted", STATES)
@pytest.mark.parametrize(
    "properties",
    [
        RESEND,
        RESEND | {"originalSource": "other"},
        {"originalMessageId": "r1", "originalSource": "other"},
        {"originalSource": "other"},
    ],
)
async def test_prediction_and_repeated_resubmission_keep_the_identity(trusted, properties):
    receiver = Receiver(trust_original_message_id=trusted)
    await receiver.send({}, "r1", properties=properties)
    dead = Delivery(source="q", message_id="r1", body=b"{}", properties=properties)
    for new_id in ("resubmitted-1", "resubmitted-2"):
        opened = replace(as_first_sent(dead), properties=producer_properties(dead.properties))
        (prediction,) = await predict(receiver.consumer, [deliveries_in(opened)])
        assert prediction.advice is Advice.DONE
        dead = replace(dead, message_id=new_id, properties={**opened.properties, **sent_again(opened, "q", "c")})
        assert await receiver.send({}, new_id, properties=dead.properties) == "Duplicate"


@pytest.mark.parametrize(
    ("decorator", "source"), [("on_queue", ["in"]), ("on_subscription", ["in", "s"]), ("on_event_hub", ["in"])]
)
@pytest.mark.parametrize("latest_state", [False, True])
async def test_every_broker_decorator_has_the_option(decorator, source, latest_state):
    async def create(delivery: Delivery, work: UnitOfWork) -> None:
        work.create({"id": f"doc-{delivery.message_id}"})

    def state(delivery: Delivery) -> State:
        return State({"id": f"doc-{delivery.message_id}"}, 1)

    app = IdempotentApp(database="d")
    options = {"container": app.container("c", partition_key="/p"), "partition": lambda _: "p"}
    declare = getattr(app, decorator)(*source, **options, latest_state=latest_state, trust_original_message_id=True)
    declare(state if latest_state else create)
    harness = Harness(app)
    outcomes = [await harness.send("in", {}, message_id=id, properties=RESEND) for id in ("r1", "r2")]
    assert [type(each).__name__ for each in outcomes] == ["Processed", "Stale" if latest_state else "Duplicate"]
    assert await harness.get("c", "p", "doc-d1")


@pytest.mark.parametrize(("trusted", "message_id"), [(None, "r1"), (True, "d1"), (False, "r1")])
def test_operator_commands_see_the_same_id_as_the_consumer_and_can_replace_it(trusted, message_id):
    queue = QueueConsumer("q", Receiver(trust_original_message_id=trusted).consumer)
    dead = Delivery(source="q", message_id="r1", body=b"{}", properties=RESEND)
    assert deliveries_of(queue, dead)[0].message_id == message_id
    assert deliveries_of(queue, Edit(new_id="new").apply(queue, dead))[0].message_id == "new"
