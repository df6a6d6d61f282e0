"""Handlers and selectors read the same attributes in every content mode, and after an event has been parked."""

import json
from dataclasses import replace

import pytest

from shared.app import DeclarationError, IdempotentApp
from shared.idempotency import Delivery, EventAttribute, Processed, Reason, SystemProperty, UnitOfWork
from shared.parking.reading import _delivery
from shared.parking.rows import row_of
from shared.testing import Harness
from shared.transports.event_formats.cloud_events import deliveries_in, in_binary, with_attributes
from shared.transports.parking import ParkedEvent, Position
from tests.support.receiver import STRUCTURED, encoded, event

TIME = "2026-01-31T12:00:00Z"
EXTRA = {"subject": "jobs/7", "time": TIME, "tenant": "t 1", "sequence": 12, "sampled": True, "note": ""}
EXPECTED = event(**EXTRA) | {"sequence": "12", "sampled": "true"}
GRID = {"id": "e", "topic": "/s", "eventType": "t", "subject": "jobs/7", "eventTime": TIME, "dataVersion": ""}
GRID_EXPECTED = GRID | {"source": "/s", "type": "t", "time": TIME}
MESSAGES = {
    "structured": (event(**EXTRA, unset=None, data={}), {}, EXPECTED),
    "batched": ([event(**EXTRA, data={})], {}, EXPECTED),
    "AMQP": ({}, {f"cloudEvents:{name}": value for name, value in event(**EXTRA).items()}, EXPECTED),
    "Kafka": ({}, {f"ce_{name}": value.encode() or "" for name, value in EXPECTED.items()}, EXPECTED),
    "Event Grid": ([GRID | {"data": {}}], {}, GRID_EXPECTED),
}


def job_app(trigger, **options):
    app = IdempotentApp(database="d", strict=True)
    options = {
        "container": app.container("jobs", partition_key="/job"),
        "partition": EventAttribute("subject"),
    } | options

    @getattr(app, trigger)("jobs", **options)
    async def job(data: dict, work: UnitOfWork) -> None:
        work.upsert({"id": "seen", "attributes": dict(work.delivery.attributes)})

    return Harness(app)


async def seen(harness, expected, partition="jobs/7"):
    attributes = (await harness.get("jobs", partition, "seen"))["attributes"]
    attributes.pop("datacontenttype", None)
    return attributes == {name.lower(): value for name, value in expected.items()}


def read(body, properties=None, **more):
    carrier = Delivery(source="q", message_id="m", body=encoded(body), properties=properties or {}, **more)
    (delivery,) = deliveries_in(carrier, split_event_grid=True)
    return delivery


def stored(delivery):
    position = Position(hub="h", partition="0", sequence_number=1)
    parked = ParkedEvent(consumer="c", position=position, delivery=delivery, reason=Reason.REFUSED, description="")
    return json.loads(row_of(parked).entity["Message"])


@pytest.mark.parametrize("mode", MESSAGES)
@pytest.mark.parametrize("trigger", ["on_queue", "on_event_hub"])
async def test_a_broker_message_has_every_attribute(trigger, mode):
    (body, properties, expected), harness = MESSAGES[mode], job_app(trigger)
    properties = {name: value.decode() if isinstance(value, bytes) else value for name, value in properties.items()}
    assert isinstance(await harness.send("jobs", body, properties=properties), Processed)
    assert await seen(harness, expected)


@pytest.mark.parametrize("mode", ["structured", "batched", "Event Grid", "HTTP"])
async def test_a_webhook_event_has_every_attribute(mode):
    headers = {f"Ce-{name}": value.replace(" ", "%20") for name, value in EXPECTED.items()}
    (body, headers, expected), harness = MESSAGES.get(mode, ({}, headers, EXPECTED)), job_app("on_webhook")
    await harness.request("POST", "jobs", body, headers=headers)
    assert await seen(harness, expected)


@pytest.mark.parametrize("mode", MESSAGES)
def test_attributes_survive_parking_and_resubmission(mode):
    body, properties, expected = MESSAGES[mode]
    first = read(body, properties)
    parked = _delivery(stored(first), first.body)
    (again,) = deliveries_in(in_binary(parked))
    for delivery in (first, with_attributes(parked), again):
        assert {name: delivery.attributes[name] for name in expected} == expected
        assert (delivery.source, delivery.message_id, delivery.meaning) == ("/s", "e", ("t", "jobs/7"))


def test_an_event_that_an_earlier_release_parked_has_the_attributes_that_were_stored():
    message = stored(read(event(**EXTRA)))
    del message["attributes"]
    parked = replace(_delivery(message, b""), properties={"ce-tenant": "added"})
    assert with_attributes(parked).attributes == {
        "id": "e",
        "source": "/s",
        "type": "t",
        "subject": "jobs/7",
        "tenant": "added",
    }


def test_resubmission_does_not_turn_an_unusable_id_or_subject_into_text():
    first = read(event(id=5, subject=7))
    (again,) = deliveries_in(in_binary(first))
    assert (again.message_id, again.meaning) == (first.message_id, first.meaning) == (None, ("t", ""))


def test_values_are_text_and_names_ignore_case():
    attributes = read(b'{"specversion":"1.0","id":"e","ID":"x","source":"/s","type":"t","Rate":1.10}').attributes
    assert (attributes["Id"], attributes["rate"], "data" in attributes) == ("e", "1.10", False)
    properties = {f"ce_{name}": value for name, value in event(key=b"\xff", twice="a").items()} | {"ce-twice": "b"}
    attributes = read(b"", properties, content_type="text/plain").attributes
    assert attributes == event(key="/w==", datacontenttype="text/plain")


async def test_a_missing_attribute_is_named_and_existing_selectors_keep_their_meaning():
    assert (
        await job_app("on_queue").send("jobs", event(data={}))
    ).description == "The message has no event attribute 'subject'."
    harness = job_app("on_queue", partition=SystemProperty("subject"))
    await harness.send("jobs", event(**EXTRA, data={}), content_type=STRUCTURED)
    assert await seen(harness, EXPECTED, partition="t")


async def test_attributes_other_than_type_and_subject_are_not_compared():
    harness = job_app("on_queue")
    await harness.send("jobs", event(**EXTRA, data={}))
    assert type(await harness.send("jobs", event(subject="jobs/7", tenant="other", data={}))).__name__ == "Duplicate"


def test_an_http_route_has_no_event_attributes():
    with pytest.raises(DeclarationError, match="no event attribute 'subject'"):
        job_app("on_http")
