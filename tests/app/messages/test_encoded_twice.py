"""Node's SDKs encode `body: JSON.stringify(order)` again. However a consumer reads that body, it names the cause."""

import json
from dataclasses import dataclass

import pytest
from pydantic import BaseModel

from shared.app import IdempotentApp
from shared.idempotency import BodyField, Refused, State, UnitOfWork
from shared.idempotency.diagnostics.encoded_twice import ENCODED_TWICE, is_encoded_twice
from shared.idempotency.retries import delivery_state
from shared.testing import Harness
from tests.idempotency.retries.test_failure_policy import until_done
from tests.support.counter import Bench, delivery

ORDER = {"order": "secret", "kind": "Placed"}
EVENT = {"specversion": "1.0", "id": "e1", "source": "/shop", "type": "Placed", "data": ORDER}
STRUCTURED = {"content_type": "application/cloudevents+json"}
BATCH = {"content_type": "application/cloudevents-batch+json"}


class Model(BaseModel):
    order: str


@dataclass
class Plain:
    order: str


def twice(content):
    return json.dumps(json.dumps(content)).encode()


def harness_for(message_type, *, subjects=(None,), trigger="on_queue", error=None, **options):
    app = IdempotentApp(database="shop")
    orders = app.container("orders", partition_key="/order")
    options = {"container": orders, "partition": lambda _: "all"} | options

    for subject in subjects:

        async def place(message: message_type, work: UnitOfWork) -> None:
            if error:
                raise error
            work.upsert({"id": "placed"})

        routing = {"subject": subject} if subject else {}
        getattr(app, trigger)("orders", **options, **routing)(place)
    return Harness(app)


SEVERAL = {"subjects": ("Placed", "Paid")}
CASES = {
    "model": (Model, {}, twice(ORDER), {}, "Malformed"),
    "dataclass": (Plain, {}, twice(ORDER), {}, "Malformed"),
    "dict": (dict, {}, twice(ORDER), {}, "Malformed"),
    "array": (list[Model], {}, twice([ORDER]), {}, "Malformed"),
    "elements": (list[Model], {}, [ORDER, json.dumps(ORDER)], {}, "Malformed"),
    "parse=": (Model, {"parse": lambda it: Model.model_validate_json(it.body)}, twice(ORDER), {}, "Malformed"),
    "fields": (dict, {"identity": "order", "partition": "order"}, twice(ORDER), {}, "Malformed"),
    "identity selector": (dict, {"identity": BodyField("order")}, twice(ORDER), {}, "NoStableKey"),
    "partition selector": (dict, {"partition": BodyField("order")}, twice(ORDER), {}, "NoStableKey"),
    "handlers by subject": (Model, SEVERAL, twice(ORDER), {"subject": "Paid"}, "Malformed"),
    "handlers by field": (Model, SEVERAL | {"subject_from": BodyField("kind")}, twice(ORDER), {}, "Malformed"),
    "event": (Model, {}, twice(EVENT), STRUCTURED, "Malformed"),
    "undeclared event": (Model, SEVERAL, twice(EVENT), {}, "Malformed"),
    "event on a hub": (Model, {"trigger": "on_event_hub"}, twice(EVENT), {"message_id": ""}, "NoStableKey"),
    "event's data": (Model, {}, EVENT | {"data": json.dumps(ORDER)}, STRUCTURED, "Malformed"),
    "batch": (Model, {}, twice([EVENT]), BATCH, "Malformed"),
    "event in a batch": (Model, {}, [EVENT, json.dumps(EVENT)], BATCH, "Malformed"),
}


@pytest.mark.parametrize(("message_type", "options", "body", "sent_with", "reason"), CASES.values(), ids=CASES)
async def test_the_rejection_names_the_cause_but_no_content(message_type, options, body, sent_with, reason):
    harness = harness_for(message_type, **options)
    await harness.send("orders", body, **sent_with)

    [rejected] = harness.rejected()
    assert rejected.reason == reason
    assert rejected.description.startswith(ENCODED_TWICE)
    assert "secret" not in rejected.description


@pytest.mark.parametrize(("function", "is_named"), [("identity", True), ("partition", True), ("handler", False)])
async def test_a_function_that_keeps_failing_is_explained_only_if_it_reads_the_key(function, is_named):
    def read_order(message, *_):
        return json.loads(message.body)["order"]

    consumer = Bench().consumer(parse=lambda message: message, **{function: read_order})
    [rejected], _ = await until_done(consumer, [delivery(raw=twice(ORDER))])

    assert rejected.reason == "Failed"
    assert rejected.description.startswith(ENCODED_TWICE) is is_named


async def test_a_latest_state_consumer_names_the_cause():
    app = IdempotentApp(database="shop")
    orders = app.container("orders", partition_key="/order")

    @app.on_event_hub("orders", container=orders, partition="order", latest_state=True)
    def latest(message: Model) -> State:
        return State(version=1, document={"id": "latest"})

    harness = Harness(app)
    await harness.send("orders", twice(ORDER))
    assert harness.rejected()[0].description.startswith(ENCODED_TWICE)


@pytest.mark.parametrize("message_type", [str, bytes, str | Model])
async def test_a_handler_that_takes_text_still_gets_it_and_the_body_is_not_inspected(message_type, monkeypatch):
    monkeypatch.delattr(delivery_state, "is_encoded_twice")
    harness = harness_for(message_type)
    await harness.send("orders", twice(ORDER))
    assert await harness.get("orders", "all", "placed")


async def test_a_handlers_refusal_keeps_its_description():
    harness = harness_for(str, error=Refused("Sold out."))
    await harness.send("orders", twice(ORDER))
    assert harness.rejected()[0].description == "Sold out."


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        (twice({}), True),
        (b"\xef\xbb\xbf " + json.dumps("\n" + json.dumps(ORDER, indent=2)).encode(), True),
        (b'"[INFO] started"', False),
        (b'"7"', False),
        (json.dumps({"note": json.dumps(ORDER)}).encode(), False),
        (b'"{', False),
        (b"\xff", False),
        (b"", False),
        pytest.param(json.dumps("[" * 200_000).encode(), False, id="deep"),
    ],
)
def test_only_text_that_holds_an_object_or_an_array_counts(body, expected):
    assert is_encoded_twice(body) is expected
