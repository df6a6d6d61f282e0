"""Sends the bodies of Go, Java and JMS to every kind of trigger under `dev`, which must be as strict as Azure."""

import asyncio
import json
import re
import shutil
from itertools import product
from urllib.parse import urlsplit

import pytest
from azure.servicebus import ServiceBusClient

from local.amqp import Section, encode_section
from local.amqp.values import Symbol
from tests.support.amqp_types import message, send
from tests.support.dev import ROOT, running_dev
from tests.support.waiting import wait_until

TEXT = '{"order": "o1"}'
BYTES = TEXT.encode()
BODIES = {
    "jms-bytes": (encode_section(Section.DATA, BYTES), "data"),
    "go-data-sections": (encode_section(Section.DATA, BYTES[:5]) + encode_section(Section.DATA, BYTES[5:]), "data"),
    "jms-text": (encode_section(Section.VALUE, TEXT), "value"),
    "jms-map": (encode_section(Section.VALUE, {"order": "o1"}), "value"),
    "java-binary-value": (encode_section(Section.VALUE, BYTES), "value"),
    "jms-stream": (encode_section(Section.SEQUENCE, [TEXT]), "sequence"),
}
"""Maps a message's id to its encoded body and that body's type. Go and Java send a string value as JMS sends text."""
JMS_TYPES = {"jms-text": 5, "jms-bytes": 3, "jms-map": 2, "jms-stream": 4}

KINDS = ("consumer", "binary", "text")
"""A consumer, and `once` under a binary and a text trigger."""
BUS_FUNCTIONS = [f"{entity}_{kind}" for entity, kind in product(("queue", "subscription", "session"), KINDS)]
HUB_FUNCTIONS = ["hub_consumer", "hub_binary", "hub_text", "batch_binary", "batch_text"]

APP = """
import logging

import azure.functions as func
from idempotent_consumers import UnitOfWork
from idempotent_consumers.app import IdempotentApp

app = IdempotentApp(database="shop", strict=False)  # A strict app would refuse the batch trigger for text.
orders = app.container("orders", partition_key="/order")
BUS = {"arg_name": "message", "connection": "ServiceBusConnection"}
HUB = {"arg_name": "message", "connection": "EventHubConnection", "event_hub_name": "events"}


def consume(name, decorator, *source, **options):
    @decorator(*source, name=name, function_name=name, container=orders, partition="order", timeout=60, **options)
    async def handle(message: dict, work: UnitOfWork) -> None:
        logging.info("%s got %s", name, message["order"])


def run_once(name, trigger, **options):
    @app.once(name, identity=lambda message: str(message.sequence_number), in_doubt="repeat")
    def handle(message):
        logging.info("%s got %s", name, message.get_body().decode())

    def each_event(message):
        for event in message:
            handle(event)

    function = each_event if options.get("cardinality") == "many" else handle
    function = app.function_name(name)(trigger(**options)(function))
    if "event_hub_name" in options:
        app.retry(strategy="fixed_delay", max_retry_count="-1", delay_interval="00:00:01")(function)


consume("queue_consumer", app.on_queue, "queue_consumer")
consume("subscription_consumer", app.on_subscription, "news", "subscription_consumer")
consume("session_consumer", app.on_queue, "session_consumer", sessions=True)
consume("hub_consumer", app.on_event_hub, "events")

for kind, data_type in (("binary", "binary"), ("text", None)):
    bus = BUS | {"data_type": data_type}
    hub = HUB | {"data_type": data_type}
    queue, subscription, session = (f"{entity}_{kind}" for entity in ("queue", "subscription", "session"))
    run_once(queue, app.service_bus_queue_trigger, queue_name=queue, **bus)
    run_once(subscription, app.service_bus_topic_trigger, topic_name="news", subscription_name=subscription, **bus)
    run_once(session, app.service_bus_queue_trigger, queue_name=session, is_sessions_enabled=True, **bus)
    run_once(f"hub_{kind}", app.event_hub_message_trigger, consumer_group=f"hub_{kind}", **hub)
    run_once(f"batch_{kind}", app.event_hub_message_trigger, consumer_group=f"batch_{kind}", cardinality="many", **hub)
"""


def encoded(name):
    session_id = "o1"
    properties = encode_section(Section.PROPERTIES, [name, *[None] * 9, session_id])
    annotations = {Symbol("x-opt-jms-msg-type"): JMS_TYPES[name]} if name in JMS_TYPES else {}
    return message(name, {}, encoded_body=BODIES[name][0], properties=properties, annotations=annotations)


def send_to(connection, address, *names):
    port = urlsplit(connection.removeprefix("Endpoint=").partition(";")[0]).port
    asyncio.run(send(port, address, *map(encoded, names)))


def times_logged(dev, pattern):
    return len(re.findall(pattern, dev.log.read_text()))


def times_run(dev, function):
    return times_logged(dev, rf"\b{function} got (o1|{TEXT})\n")


def wait_for_two_failures(dev, place, body_type):
    line = rf"{place}: its body is an AMQP {body_type}, .* Make the producer send bytes"
    wait_until(lambda: times_logged(dev, line) >= 2)


@pytest.fixture(scope="module")
def dev(tmp_path_factory):
    folder = tmp_path_factory.mktemp("bodies")
    (folder / "function_app.py").write_text(APP)
    shutil.copy(ROOT / "host.json", folder)
    with running_dev(folder) as dev:
        dev.until("Ready")
        yield dev


@pytest.fixture(scope="module")
def settings(dev):
    return json.loads((dev.log.parent / ".idempotent-consumers/settings.json").read_text())["Values"]


@pytest.fixture(scope="module")
def bus(settings):
    connection = settings["ServiceBusConnection"]
    for address in ["news", *(name for name in BUS_FUNCTIONS if not name.startswith("subscription"))]:
        send_to(connection, address, *BODIES)
    with ServiceBusClient.from_connection_string(connection) as client:
        yield client


@pytest.fixture(scope="module")
def refused_events(dev, settings):
    """Put each refused body in its own hub partition, with a good event behind it. Return the types by partition."""
    connection = settings["EventHubConnection"]
    accepted = [name for name, (_, body_type) in BODIES.items() if body_type == "data"]
    send_to(connection, "events/Partitions/0", *accepted)
    wait_until(lambda: all(times_run(dev, function) == len(accepted) for function in HUB_FUNCTIONS))

    refused = dict(enumerate(name for name in BODIES if name not in accepted))
    for partition, name in refused.items():
        send_to(connection, f"events/Partitions/{partition}", name, "jms-bytes")
    return {partition: BODIES[name][1] for partition, name in refused.items()}


@pytest.mark.parametrize("function", BUS_FUNCTIONS)
def test_service_bus_dead_letters_what_the_trigger_cannot_bind(dev, bus, function):
    accepted = {"jms-bytes", "go-data-sections"} | ({"jms-text"} if function.endswith("text") else set())
    refused = BODIES.keys() - accepted
    if function.startswith("subscription"):
        receiver = bus.get_subscription_receiver("news", function, sub_queue="deadletter")
    else:
        receiver = bus.get_queue_receiver(function, sub_queue="deadletter")

    with receiver:
        wait_until(lambda: len(receiver.peek_messages(10, sequence_number=1)) + times_run(dev, function) == len(BODIES))
        letters = receiver.peek_messages(10, sequence_number=1)

    assert {letter.message_id for letter in letters} == refused
    for letter in letters:
        assert letter.dead_letter_reason == "MaxDeliveryCountExceeded"
        assert "AMQP" not in letter.dead_letter_error_description, "Azure does not record the cause."
        wait_for_two_failures(dev, f"{function}: message {letter.message_id}", BODIES[letter.message_id][1])


@pytest.mark.parametrize("function", HUB_FUNCTIONS)
def test_a_hub_partition_waits_at_any_body_but_data(dev, refused_events, function):
    for partition, body_type in refused_events.items():
        wait_for_two_failures(dev, rf"{function} partition {partition} failed: event \d+", body_type)

    assert times_run(dev, function) == 2
