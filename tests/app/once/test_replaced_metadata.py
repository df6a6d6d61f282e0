"""No key rests on metadata that a body has replaced, and every other identity works as before.

The local host builds each message from recorded input, so it decides what a body replaces.
"""

import json
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from functools import cache
from uuid import UUID, uuid4

import azure.functions as func
import pytest
from azure.eventhub import EventData
from azure.functions.eventhub import EventHubTriggerConverter
from azure.functions.meta import Datum
from azure.functions.queue import QueueMessageInConverter
from azure.functions.servicebus import ServiceBusMessageInConverter
from azure.servicebus import ServiceBusReceivedMessage
from hypothesis import given, seed, settings
from hypothesis import strategies as st

from local.host.body_members import with_body_members
from local.host.listeners import event_hubs_encoding, service_bus_encoding
from local.host.listeners.sdk_messages import keep_encoded
from local.host.wire import TypedData
from shared.app import IdempotentApp
from shared.app.once.replaced_metadata import mistake_in
from shared.idempotency.diagnostics.mistakes import LikelyMistake
from shared.testing import Harness
from tests.recordings.cases import CASES

UNLIMITED = {"strategy": "fixed_delay", "max_retry_count": "-1", "delay_interval": "00:00:05"}


def recorded(name):
    keep_encoded()
    return next(case for case in CASES if str(case) == name)


@cache
def queue_metadata():
    case = recorded("storage_queue ordinary")
    _, metadata = case.invocation()
    return {name: value for name, value in metadata.items() if name[0].isupper() and name != "QueueTrigger"}


@cache
def bus_metadata():
    received = recorded("service_bus binary/python-sdk").received_by("azure.servicebus")
    return service_bus_encoding.trigger_metadata(ServiceBusReceivedMessage(*received, receiver=None))


@cache
def hub_metadata():
    [received, *_] = recorded("event_hubs binary/python-sdk").received_by("azure.eventhub")
    return event_hubs_encoding.trigger_metadata([EventData._from_message(received)], {"PartitionId": "0"}, many=False)


@dataclass(frozen=True)
class Broker:
    declare: Callable
    converter: type
    metadata: Callable
    ids: dict
    """The host's name for each attribute that tells messages apart."""

    def message(self, fields, *, is_binary=False, **own):
        """Return what the function gets. `own` has values that the broker has given to this message."""
        body = fields if isinstance(fields, str) else json.dumps(fields)
        value = TypedData(binary=body.encode()) if is_binary else TypedData(string=body)
        metadata = self.metadata() | {name: TypedData(string=text) for name, text in own.items()}
        sent = {name: datum(field) for name, field in with_body_members(value, metadata).items()}
        return self.converter.decode(datum(value), trigger_metadata=sent)


def datum(value):
    if value.string is not None:
        return Datum(value.string, "string")
    return Datum(value.json, "json") if value.json else Datum(value.binary, "bytes")


def hub_trigger(app, **options):
    trigger = app.event_hub_message_trigger("message", "Hubs", "hub", **options)
    return lambda function: app.retry(**UNLIMITED)(trigger(function))


QUEUE = Broker(
    lambda app, **options: app.queue_trigger("message", "credits", "Storage", **options),
    QueueMessageInConverter,
    queue_metadata,
    {"id": "Id"},
)
BUS = Broker(
    lambda app, **options: app.service_bus_queue_trigger("message", "Bus", "credits", **options),
    ServiceBusMessageInConverter,
    bus_metadata,
    {"message_id": "MessageId", "sequence_number": "SequenceNumber", "correlation_id": "CorrelationId"},
)
HUB = Broker(
    hub_trigger, EventHubTriggerConverter, hub_metadata, {"sequence_number": "SequenceNumber", "offset": "Offset"}
)
BROKERS = {"Storage queue": QUEUE, "Service Bus": BUS, "Event Hubs": HUB}


def two_values_for(name):
    if name.endswith(("Properties", "Context")):
        return {"iothub-device": "1"}, {"iothub-device": "2"}
    if "Time" in name or name.startswith("Expires"):
        return "01/01/2027 00:00:00.0-00:00", "01/02/2027 00:00:00.0-00:00"  # The worker refuses most other forms.
    return 1, 2


def readers_of(message):
    """Yield each way to read one piece of the message's metadata."""
    for attribute in dir(message):
        if isinstance(getattr(type(message), attribute, None), property) and attribute != "force_persistence":
            yield attribute, lambda message, attribute=attribute: repr(getattr(message, attribute))
    for name in getattr(message, "metadata", ()):
        yield name, lambda message, name=name: repr(message.metadata[name])


@pytest.mark.parametrize("broker", BROKERS.values(), ids=BROKERS)
def test_exactly_the_values_that_a_field_changes_are_refused(broker):
    for name in broker.metadata():
        message, other = (broker.message({name.lower(): value}) for value in two_values_for(name))
        readers = dict(readers_of(message))

        changed = {reader for reader, read in readers.items() if read(message) != read(other)}
        refused = {reader for reader, read in readers.items() if mistake_in(read(message), message, read)}
        assert changed
        assert refused == changed, name


def order_of(message):
    return json.loads(message.get_body())["order"]


IDENTITIES = {
    "the metadata": lambda read: read,
    "its last character": lambda read: lambda message: (order_of(message), str(read(message))[-1]),
    "the body": lambda _: order_of,
    "the body, with the metadata as a default": lambda read: (
        lambda message: json.loads(message.get_body()).get("order", int(read(message)))
    ),
    "a random value": lambda _: lambda message: json.loads(message.get_body()).get("absent") or uuid4(),
}
ON_METADATA = ("the metadata", "its last character")
SHAPES = ("own trigger", "helper", "helper in a thread pool", "helper of a batch")


def declared(broker, shape, identity, **options):
    """Return a harness, a function that delivers one message, and the messages that have run."""
    app = IdempotentApp(strict=True)
    runs = []

    @app.once("credit", identity=identity, fingerprint="content", in_doubt="repeat")
    def credit(message):
        runs.append(message)

    def read(message):
        with suppress(ValueError):  # The manual's loops take this for a permanent error.
            credit(message)

    def read_in_pool(message):
        with ThreadPoolExecutor(1) as pool:
            pool.submit(credit, message).result()

    if shape == "helper of a batch":
        options = {"cardinality": "many", "data_type": "string"} | options
    function = {"own trigger": credit, "helper in a thread pool": read_in_pool}.get(shape, read)
    deliver = broker.declare(app, **options)(function)
    return Harness(app), deliver, runs


@pytest.mark.parametrize("is_binary", [False, True], ids=["text", "binary"])
@pytest.mark.parametrize("shape", SHAPES)
@pytest.mark.parametrize("kind", IDENTITIES)
@seed(1)
@settings(max_examples=6)
@given(data=st.data())
def test_two_separate_messages_both_run_or_fail_with_the_remedy(data, kind, shape, is_binary):
    broker = data.draw(st.sampled_from([BUS, HUB] if shape == "helper of a batch" else [QUEUE, BUS, HUB]))
    attribute, name = data.draw(st.sampled_from(list(broker.ids.items())))
    field = data.draw(st.sampled_from([name, name.lower(), name.upper(), name[0].lower() + name[1:]]))
    identity = IDENTITIES[kind](lambda message: getattr(message, attribute))
    harness, deliver, runs = declared(broker, shape, identity, **{"data_type": "binary"} if is_binary else {})

    keeps_metadata = is_binary or shape == "helper of a batch"
    orders = ("a", "a") if kind in ON_METADATA else ("a", "b")
    messages = [
        broker.message({"order": order, field: 7}, is_binary=keeps_metadata, **{name: own})
        for order, own in zip(orders, ("101", "102"), strict=True)
    ]

    with harness:
        if kind in ON_METADATA and not keeps_metadata:
            for message in messages:
                with pytest.raises(LikelyMistake, match=f'{name},.*data_type="binary"'):
                    deliver(message)
            assert runs == []
        else:
            for message in messages:
                deliver(message)
            assert runs == messages
        assert harness.rejected() == []


@pytest.mark.parametrize(
    "body",
    [
        '{"id": null}',
        '{"id": [7]}',
        '{"user": {"id": 7}}',
        '[{"id": 7}]',
        '\ufeff{"id": 7}',
        '{"id": 7',
        "id",
        "[" * 9999,
    ],
    ids=lambda body: body[:20],
)
def test_a_body_that_replaces_nothing_keeps_the_brokers_id_usable(body):
    harness, deliver, runs = declared(QUEUE, "own trigger", lambda message: message.id)
    with harness:
        for id in "first", "second", "first":
            deliver(QUEUE.message(body, Id=id))
    assert [message.id for message in runs] == ["first", "second"]


@pytest.mark.parametrize(
    ("broker", "fields", "identity"),
    [
        (QUEUE, {"id": "ann"}, lambda message: {"ann": "account-1"}[message.id]),
        (QUEUE, {"id": "安"}, lambda message: message.id),
        (BUS, {"subject": "paid", "messageId": str(UUID(int=7))}, lambda message: UUID(message.message_id)),
        (HUB, {"properties": {}}, lambda message: message.metadata["Properties"].get("eventId", "unnumbered")),
    ],
    ids=["a look-up", "no Latin letter", "the second field", "a missing property"],
)
def test_an_identity_that_derives_its_value_from_replaced_metadata_fails(broker, fields, identity):
    harness, deliver, runs = declared(broker, "own trigger", identity)
    with harness, pytest.raises(LikelyMistake):
        deliver(broker.message(fields))
    assert runs == []


def test_a_field_that_is_not_the_brokers_may_be_read_from_the_metadata():
    harness, deliver, runs = declared(BUS, "own trigger", lambda message: message.metadata["order"])
    with harness:
        for order in "aba":
            deliver(BUS.message({"order": order, "messageId": "m"}))
    assert list(map(order_of, runs)) == ["a", "b"]


def test_a_helper_of_two_triggers_fails_only_under_the_one_that_replaces():
    app = IdempotentApp(strict=True)
    credit = app.once("credit", identity=lambda message: message.id, fingerprint=None, in_doubt="repeat")(
        lambda message: message.id
    )

    @QUEUE.declare(app)
    def read_text(message):
        return credit(message)

    @QUEUE.declare(app, data_type="binary")
    def read_binary(message):
        with ThreadPoolExecutor(1) as pool:
            return credit(message), pool.submit(credit, message).result()

    with Harness(app):
        assert read_binary(QUEUE.message({"id": "ann"}, is_binary=True, Id="own")) == ("own", "own")
        with pytest.raises(LikelyMistake):
            read_text(QUEUE.message({"id": "ann"}))


@pytest.mark.parametrize("trigger", [None, lambda app: app.timer_trigger("message", "0 0 * * * *")])
def test_a_message_that_no_broker_trigger_has_delivered_is_not_checked(trigger):
    app = IdempotentApp()
    credit = app.once("credit", identity=lambda message: message.id, fingerprint=None, in_doubt="repeat")(
        lambda message: message.id
    )

    def read(message):
        return credit(func.QueueMessage(id="own", body='{"id": "ann"}'))

    function = app.retry(**UNLIMITED)(trigger(app)(read)) if trigger else read
    with Harness(app):
        assert function(None) == "own"


async def test_the_harness_shows_the_mistake_for_a_message_that_it_delivers():
    app = IdempotentApp()
    once = app.once("credit", identity=lambda message: message.message_id, in_doubt="repeat")
    BUS.declare(app)(once(lambda message: None))

    with pytest.raises(LikelyMistake):
        await Harness(app, deliver_to=["credit"]).send("credits", {"MessageID": "mail-1"}, message_id="own")
