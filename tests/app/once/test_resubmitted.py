"""What a `once` function sees of a Service Bus message that an operator has resubmitted under a new id."""

import json

import azure.functions as func
import pytest
from azure.functions.meta import Datum
from azure.functions.servicebus import ServiceBusMessageInConverter
from azure.servicebus import ServiceBusMessage

from shared.app import IdempotentApp
from shared.app.once.messages import ID_PROPERTY, to_park
from shared.app.once.resubmitted import COPY_OF
from shared.testing import Harness


def triggered(message_id, properties, body):
    datum = Datum(json.dumps(properties), "json")
    metadata = {"MessageId": Datum(message_id, "string"), "ApplicationProperties": datum, "UserProperties": datum}
    for name in metadata.keys() & {field[0].upper() + field[1:] for field in body}:
        metadata[name] = Datum(json.dumps(body[name[0].lower() + name[1:]]), "json")
    return ServiceBusMessageInConverter.decode(Datum(json.dumps(body), "string"), trigger_metadata=metadata)


def copy_and_original(body):
    return triggered("new", {COPY_OF: "new first"}, body), triggered("first", {}, body)


REPLACING_BODIES = [{"applicationProperties": {"own": "field"}}, {"userProperties": {"own": "field"}}]


@pytest.mark.parametrize("body", [{}, {"subject": "A field that replaces other metadata."}, *REPLACING_BODIES])
async def test_a_function_can_pass_its_message_on_to_a_helper(body):
    app = IdempotentApp()
    seen = []

    @app.once("charge", identity=lambda message: message.message_id, fingerprint="content", in_doubt="repeat")
    def charge(message):
        seen.append((message.message_id, message.metadata["MessageId"], isinstance(message, func.ServiceBusMessage)))

    @app.service_bus_queue_trigger("message", "Bus", "orders")
    @app.once("order", identity=lambda message: message.message_id, in_doubt="repeat")
    def order(message: func.ServiceBusMessage):
        charge(message)

    harness = Harness(app)
    for message in copy_and_original(body):
        await harness.call(order, message)
    assert seen == [("first", "first", True)]


@pytest.mark.parametrize("body", REPLACING_BODIES)
def test_a_parked_copy_keeps_the_brokers_properties_and_not_the_bodys(body):
    copy, _ = copy_and_original(body)

    parked = to_park("order", None, copy).keywords["delivery"]

    assert parked.properties == {COPY_OF: "new first", ID_PROPERTY: "first"}


@pytest.mark.parametrize("is_keyword", [False, True])
async def test_a_helper_sees_the_original_id_in_any_argument_and_its_caller_does_not(is_keyword):
    app = IdempotentApp()
    in_helper = []
    in_caller = []

    @app.once("charge", identity=str, fingerprint=lambda _order, message: message.message_id, in_doubt="repeat")
    def charge(_order, message):
        in_helper.append(message.message_id)

    @app.service_bus_queue_trigger("message", "Bus", "orders")
    def order(message: func.ServiceBusMessage):
        if is_keyword:
            charge("order-7", message=message)
        else:
            charge("order-7", message)
        in_caller.append(message.message_id)

    harness = Harness(app)
    for message in copy_and_original({}):
        await harness.call(order, message)
    assert (in_helper, in_caller, harness.rejected()) == (["first"], ["new", "first"], [])


async def test_a_message_of_the_sdk_shows_its_original_id_too():
    app = IdempotentApp()
    read = app.once("read", identity=lambda _: "k", fingerprint=None, in_doubt="repeat")(lambda copy: copy.message_id)
    copy = ServiceBusMessage(b"{}", message_id="new", application_properties={COPY_OF: "new first"})

    assert await Harness(app).call(read, copy) == "first"
