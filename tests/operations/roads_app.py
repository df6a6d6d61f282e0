"""Defines a test app whose functions record each message that they see, and never succeed."""

import json
from collections.abc import Mapping
from dataclasses import fields
from datetime import datetime
from typing import NamedTuple

import azure.functions as func

from shared.app import IdempotentApp, Topology
from shared.idempotency import Delivery, Refused, UnitOfWork, Versions

ONCE_FIELDS = (
    *("message_id", "application_properties", "content_type", "correlation_id", "subject", "session_id"),
    *("partition_key", "to", "reply_to", "reply_to_session_id", "enqueued_time_utc", "expires_at_utc"),
    *("sequence_number", "delivery_count", "id", "insertion_time", "dequeue_count"),
)


class Sighting(NamedTuple):
    function: str
    """`handler`, or the option that names the function."""
    case: str
    values: dict
    """The message's fields. Each member of a mapping is a field of its own, such as `properties[tenant]`."""


sightings: list[Sighting] = []

DETECTS_DUPLICATES = {"duplicateDetectionHistoryTimeWindow": "PT10M"}
QUEUES = dict.fromkeys(("once-queue", "once-dead"), DETECTS_DUPLICATES) | {"once-session": {"requiresSession": True}}
app = IdempotentApp(database="shop", topology=Topology.from_json({"queues": QUEUES}))


def record(function, case, values):
    flat = {}
    for name, value in values.items():
        if isinstance(value, Mapping):
            flat |= {f"{name}[{member}]": item for member, item in value.items()}
        else:
            flat[name] = value.isoformat() if isinstance(value, datetime) else value
    sightings.append(Sighting(function, case, flat))


def case_of(delivery):
    """The id tells apart the events of a batch, and the two ways in which releases have read a reply."""
    case = delivery.properties.get("case") or delivery.query["case"][0]
    return f"{case} {delivery.message_id}" if delivery.meaning or case == "reply" else case


def recording(function, result):
    def read(delivery):
        values = {field.name: getattr(delivery, field.name) for field in fields(delivery)}
        values["legacy"] = [[(old.source, old.message_id, old.body) for old in each] for each in delivery.legacy]
        record(function, case_of(delivery), values)
        return result(delivery)

    return read


async def refuse(message: Delivery, work: UnitOfWork) -> None:
    recording("handler", case_of)(work.delivery)
    raise Refused("The product is unknown.")


def identity(delivery):
    """Read what producers set, so that a command must not warn of another key."""
    names = ("x-opt-kafka-key", "iothub-connection-device-id", "reply-to")
    system = [delivery.system_properties.get(name) for name in names]
    return json.dumps([case_of(delivery), delivery.message_id, delivery.properties.get("ce_tenant"), *system])


FUNCTIONS = {
    "parse": recording("parse", lambda delivery: delivery),
    "identity": recording("identity", identity),
    "partition": recording("partition", lambda delivery: delivery.session_id or case_of(delivery)),
    "meaning": recording("meaning", lambda _: ()),
    "versions": Versions(recording("versions", lambda _: 1), entity=case_of),
}


def declare(name, decorator, *source, **options):
    container = app.container(f"orders-of-{name}", partition_key="/order")
    decorator(*source, name=name, function_name=name, container=container, **FUNCTIONS, **options)(refuse)


declare("queue", app.on_queue, "queue")
declare("session", app.on_queue, "session", sessions=True)
declare("subscription", app.on_subscription, "news", "s")
declare("hub", app.on_event_hub, "hub", keyless=True)
declare("webhook", app.on_webhook, "webhook", headers=["X-Tenant"])


def declare_once(name, trigger, **options):
    def recording_once(function):
        def read(message):
            case = getattr(message, "application_properties", {"case": "plain"})["case"]
            values = {field: getattr(message, field) for field in ONCE_FIELDS if hasattr(message, field)}
            record(function, case, values | {"body": message.get_body()})
            return case

        return read

    def charge(message):
        recording_once("handler")(message)
        raise TimeoutError

    charge.__name__ = name.replace("-", "_")
    once = app.once(name, identity=recording_once("identity"), fingerprint=recording_once("fingerprint"), **options)
    return trigger(once(charge))


def service_bus(queue, **options):
    return app.service_bus_queue_trigger(
        "message", "ServiceBusConnection", queue, data_type=func.DataType.BINARY, **options
    )


STOPS = {"in_doubt": "stop_on_error"}
ONCE = {
    "once-dead": declare_once("once-dead", service_bus("once-dead"), in_doubt="repeat"),
    "once-queue": declare_once("once-queue", service_bus("once-queue"), **STOPS),
    "once-session": declare_once("once-session", service_bus("once-session", is_sessions_enabled=True), **STOPS),
    "once-storage": declare_once(
        "once-storage", app.queue_trigger("message", "once-storage", "AzureWebJobsStorage"), **STOPS
    ),
}
app.get_functions()
