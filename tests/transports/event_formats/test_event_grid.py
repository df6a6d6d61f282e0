"""An Event Grid array is split, unless the consumer could have processed it whole under an earlier release."""

import io
import json
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Annotated, Any, TypedDict

import pytest
from pydantic import BaseModel, BeforeValidator, RootModel, model_validator

from shared.app import IdempotentApp, Runtime
from shared.idempotency import BodyField, Delivery, Duplicate, EventAttribute, Processed, UnitOfWork
from shared.operations.failed_messages.identification import deliveries_of
from shared.operations.replay.capture import CaptureReader
from shared.operations.replay.inputs import reader_of
from shared.testing import Harness
from shared.transports.resubmission import CONSUMER, LEGACY
from tests.support.captured import PATH, captured
from tests.support.event_batches import Sent


def grid(id):
    return {"id": id, "topic": "/t", "eventType": "made", "eventTime": "2026-01-31T12:00:00Z", "data": {"url": id}}


ARRAY = [grid("a"), grid("b")]


class Blob(BaseModel):
    url: str
    parts: list["Blob"] = []


class BlobDict(TypedDict):
    url: str


@dataclass
class BlobClass:
    url: str


class First(BaseModel):
    id: str

    @model_validator(mode="before")
    @classmethod
    def first(cls, events):
        return events[0]


def app_with(trigger, message_type, **options):
    app, seen = IdempotentApp(database="d"), []
    options |= {
        "container": app.container("blobs", partition_key="/p"),
        "partition": lambda _: "p",
        "check_first": True,
    }

    @getattr(app, trigger)(*["blobs", "all"][: 2 if trigger == "on_subscription" else 1], name="c", **options)
    async def handler(message: message_type, work: UnitOfWork) -> None:
        seen.append(work.delivery)

    return app, seen


def consumer(trigger, message_type, **options):
    app, seen = app_with(trigger, message_type, **options)
    return Harness(app), seen


def identities(seen):
    return [(each.source, each.message_id) for each in seen]


@pytest.mark.parametrize("trigger", ["on_queue", "on_subscription", "on_event_hub"])
async def test_each_event_is_processed_once_in_any_array_and_either_schema(trigger):
    harness, seen = consumer(trigger, Blob)
    await harness.send("blobs", ARRAY, message_id=None if trigger == "on_event_hub" else "m")
    await harness.send("blobs", [grid("b"), grid("c")], properties={CONSUMER: "c", LEGACY[CONSUMER]: "c"})
    cloud_event = {"specversion": "1.0", "id": "a", "source": "/t", "type": "made", "data": {"url": "a"}}
    assert isinstance(await harness.send("blobs", cloud_event), Duplicate)
    assert (identities(seen), harness.rejected()) == ([("/t", "a"), ("/t", "b"), ("/t", "c")], [])


@pytest.mark.parametrize(
    ("message_type", "options"),
    [
        *((each, {}) for each in (dict, BlobDict, BlobClass, Blob | None)),
        (dict, {"identity": BodyField("url")}),
        (bytes, {"identity": EventAttribute("id")}),
    ],
)
@pytest.mark.parametrize("trigger", ["on_event_hub", "on_webhook"])
async def test_an_array_is_split_for_a_consumer_of_objects_or_attributes(trigger, message_type, options):
    harness, seen = consumer(trigger, message_type, **options)
    await (harness.request("POST", "blobs", ARRAY) if trigger == "on_webhook" else harness.send("blobs", ARRAY))
    assert identities(seen) == [("/t", "a"), ("/t", "b")]


@pytest.mark.parametrize(
    ("message_type", "options"),
    [
        *((each, {}) for each in (list, list[dict], Sequence[dict], bytes, str, Any, Delivery, dict | list, First)),
        (RootModel[list[dict]], {}),
        (Annotated[dict, BeforeValidator(lambda events: events[0])], {}),
        (dict, {"parse": lambda delivery: {}}),
        (list, {"identity": BodyField("0.id")}),
    ],
)
@pytest.mark.parametrize("trigger", ["on_queue", "on_event_hub"])
async def test_a_consumer_that_can_take_the_array_still_gets_it_under_the_same_key(trigger, message_type, options):
    harness, seen = consumer(trigger, message_type, **options)
    assert isinstance(await harness.send("blobs", ARRAY, message_id="m"), Processed)
    assert isinstance(await harness.send("blobs", ARRAY, message_id="m"), Duplicate)
    assert (identities(seen), seen[0].meaning, seen[0].body[:1]) == ([("blobs", "m")], (), b"[")


async def test_a_single_event_keeps_its_envelope_and_key_and_gains_attributes():
    harness, seen = consumer("on_queue", dict)
    await harness.send("blobs", grid("a"), message_id="m")
    assert (identities(seen), seen[0].subject, b"eventTime" in seen[0].body) == ([("blobs", "m")], None, True)
    assert seen[0].attributes["eventType"] == seen[0].attributes["type"] == "made"


async def test_an_unreadable_element_does_not_stop_the_others():
    harness, seen = consumer("on_event_hub", Blob)
    await harness.send("blobs", [5, *ARRAY])
    assert (len(seen), [each.reason for each in harness.rejected()]) == (2, ["Malformed"])


@pytest.mark.parametrize("shape", [b"%b is not JSON", b"[%b", b"{%b}"])
async def test_a_body_that_only_mentions_the_field_is_an_ordinary_message(shape):
    body = shape % b'"eventTime": "eventType"'
    harness, seen = consumer("on_queue", bytes)
    await harness.send("blobs", body)
    assert [(each.body, dict(each.attributes)) for each in seen] == [(body, {})]


@pytest.mark.parametrize(("message_type", "expected"), [(Blob, [("a", "made"), ("b", "made")]), (list, [("m", None)])])
def test_replay_and_resubmission_read_an_array_as_the_function_does(message_type, expected):
    declared, body = Runtime(app_with("on_event_hub", message_type)[0], {}).consumers["c"], json.dumps(ARRAY).encode()
    line = json.dumps({"messageId": "m", "body": ARRAY}).encode()
    (replayed,) = reader_of("events.jsonl", declared)("events.jsonl", io.BytesIO(line))
    (capture,) = CaptureReader(declared)(PATH, io.BytesIO(captured([Sent(body=body, system={"message-id": "m"})])))
    resubmitted = deliveries_of(declared, Delivery(source="blobs", message_id="m", body=body))
    for deliveries in (replayed.deliveries, capture.deliveries, resubmitted):
        assert [(each.message_id, each.attributes.get("type")) for each in deliveries] == expected
