"""Defines a test app with a consumer for each way in which a copy can be dropped, overwrite data or repeat a call."""

import json

import azure.functions as func

from shared.app import IdempotentApp, Topology
from shared.idempotency import State, SystemProperty, Versions
from tests.support.hotel import COMMON, book


class Crash(BaseException):
    """Ends a `once` function as a killed worker does, with its key still claimed."""


RULES = {
    "regions": {"correlationFilter": {"properties": {"region": "eu"}}},
    "numbers": {"sqlExpression": "user.priority > 1"},
    "ids": {"sqlExpression": "sys.MessageId LIKE 'm%'"},
    "lined": {"correlationFilter": {"messageId": "m"}},
}
TOPICS = {name: {"subscriptions": {"s": {"rules": {"own": rule}}}} for name, rule in RULES.items()}
TOPICS["lined"]["subscriptions"]["s"]["requiresSession"] = True

QUEUES = {"retired": {}, "stays": {"requiresSession": True, "duplicateDetectionHistoryTimeWindow": None}}
QUEUES["tickets"] = {"duplicateDetectionHistoryTimeWindow": None}

app = IdempotentApp(database="hotel", topology=Topology.from_json({"topics": TOPICS, "queues": QUEUES}))
app.queue("mail")
OPTIONS = COMMON | {"container": app.container("rooms", partition_key="/room")}
VERSIONS = Versions("nights", entity="room")
STRICT_VERSIONS = Versions("nights", entity="room", strict=True)
BROKERS_TIME = Versions(lambda delivery: delivery.enqueued_at, entity="room")
POSITION = SystemProperty("x-opt-sequence-number")

app.on_queue("bookings", function_name="bookings", **OPTIONS)(book)
app.on_queue("stays", function_name="stays", sessions=True, **OPTIONS)(book)
app.on_queue("counted", function_name="counted", versions=VERSIONS, **OPTIONS)(book)
app.on_queue("serial", function_name="serial", sessions=True, versions=VERSIONS, **OPTIONS)(book)
app.on_queue("gapless", function_name="gapless", sessions=True, versions=STRICT_VERSIONS, **OPTIONS)(book)
app.on_queue("ordered", subject="Booked", versions=STRICT_VERSIONS, **OPTIONS)(book)
app.on_queue("ordered", subject="Noted", **OPTIONS)(book)
app.on_queue("typed", function_name="typed", sessions=True, subject="Booked", ignore="Ping", **OPTIONS)(book)
app.on_queue("mixed", sessions=True, subject="Booked", versions=STRICT_VERSIONS, **OPTIONS)(book)
app.on_queue("mixed", subject="Noted", **OPTIONS)(book)
app.on_queue("numbered", function_name="numbered", identity=POSITION, **OPTIONS)(book)
app.on_queue("timed", subject="Booked", versions=BROKERS_TIME, **OPTIONS)(book)
app.on_queue("timed", subject="Counted", versions=Versions("nights", entity=lambda _: "count"), **OPTIONS)(book)
app.on_queue("clocked", function_name="clocked", sessions=True, versions=BROKERS_TIME, **OPTIONS)(book)
app.on_event_hub("doors", name="doors", function_name="doors", **OPTIONS)(book)
app.on_webhook("portal", function_name="portal", **OPTIONS)(book)
app.on_webhook("rates", function_name="rates", versions=VERSIONS, **OPTIONS)(book)
for topic in TOPICS:
    app.on_subscription(topic, "s", function_name=topic, sessions=topic == "lined", **OPTIONS)(book)


def named_system_property(delivery):
    return str(delivery.system_properties.get(delivery.properties["reads"]))


app.on_event_hub("gates", name="gates", function_name="gates", **OPTIONS | {"partition": named_system_property})(book)


@app.on_event_hub(
    "prices",
    name="prices",
    container=OPTIONS["container"],
    partition="room",
    parse=lambda delivery: json.loads(delivery.body) | {"at": delivery.enqueued_at},
    latest_state=True,
)
def price(message: dict) -> State:
    return State({"id": "price"}, version=message["at"])


@app.queue_trigger("message", "labels", "AzureWebJobsStorage")
@app.once("label", identity=lambda message: json.loads(message.get_body())["room"], in_doubt="repeat")
def print_label(message: func.QueueMessage):
    if message.get_json().get("fault"):
        raise Crash


@app.queue_trigger("message", "scans", "AzureWebJobsStorage", data_type="binary")
@app.once("scan", identity=lambda message: message.id, in_doubt="repeat")
def scan(message: func.QueueMessage): ...


@app.service_bus_queue_trigger("message", "ServiceBusConnection", "tickets")
@app.once("tickets", identity=lambda message: message.sequence_number, in_doubt="repeat")
def print_ticket(message: func.ServiceBusMessage): ...
