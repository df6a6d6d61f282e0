"""Each trigger's decorator and real argument, and a storage account that can be down."""

import functools
import json
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from types import SimpleNamespace

import azure.functions as func
from azure.functions.blob import BlobConverter
from azure.functions.cosmosdb import CosmosDBTriggerConverter
from azure.functions.eventgrid import EventGridEventInConverter
from azure.functions.kafka import KafkaEvent
from azure.functions.meta import Datum
from azure.functions.queue import QueueMessage
from azure.functions.servicebus import ServiceBusMessage
from azure.functions.timer import TimerRequest
from starlette.requests import Request
from starlette.responses import Response

from shared.idempotency import TransientFailure


@dataclass(frozen=True)
class Trigger:
    declare: Callable
    """Takes an app, and returns the decorator for a function whose parameter is named `message`."""
    message: Callable
    """Takes an id, and returns the argument of the protected function. For None, the message has no id."""
    is_batch: bool = False
    response: type | None = None


def _body(id):
    return json.dumps({"invoiceId": id}).encode()


def _service_bus(id):
    return ServiceBusMessage(body=_body(id), message_id="m", application_properties={}, user_properties={})


def _event_grid(id):
    event = {"id": id, "topic": "t", "eventTime": "2026-01-01T00:00:00Z", "data": {}}
    return EventGridEventInConverter.decode(Datum(json.dumps(event), "json"), trigger_metadata={})


def blob(modified, content=b"same"):
    """The host's serializer writes the .NET SDK's ETag as an empty object."""
    properties = json.dumps({"LastModified": modified, "ETag": {}})
    metadata = {"BlobTrigger": Datum("files/a", "string"), "Properties": Datum(properties, "json")}
    return BlobConverter.decode(Datum(content, "bytes"), trigger_metadata=metadata)


def _document(etag):
    page = json.dumps([{"id": "same", "_etag": etag}])
    return CosmosDBTriggerConverter.decode(Datum(page, "json"), trigger_metadata={})[0]


def _headers(id):
    return {"X-MS-CLIENT-PRINCIPAL-ID": "caller", "Idempotency-Key": id or ""}


def starlette_request(headers):
    raw = [(name.lower().encode(), value.encode()) for name, value in headers.items()]
    return Request({"type": "http", "method": "POST", "path": "/", "query_string": b"", "headers": raw})


def _route(app, route="work"):
    return app.route(route, trigger_arg_name="message")


TRIGGERS = {
    "Storage queue": Trigger(
        lambda app: app.queue_trigger("message", "queue", "Storage"), lambda id: QueueMessage(body=_body(id))
    ),
    "Service Bus": Trigger(lambda app: app.service_bus_queue_trigger("message", "Bus", "queue"), _service_bus),
    "Event Hubs": Trigger(
        lambda app: app.event_hub_message_trigger("message", "Hubs", "hub", cardinality="many", data_type="binary"),
        lambda id: func.EventHubEvent(body=_body(id)),
        is_batch=True,
    ),
    "Kafka": Trigger(
        lambda app: app.kafka_trigger("message", "topic", "Brokers"), lambda id: KafkaEvent(body=_body(id))
    ),
    "Event Grid": Trigger(lambda app: app.event_grid_trigger("message"), _event_grid),
    "Blob": Trigger(lambda app: app.blob_trigger("message", "files/{name}", "Storage"), blob),
    "Change feed": Trigger(
        lambda app: app.cosmos_db_trigger("message", "Cosmos", "database", "container"), _document, is_batch=True
    ),
    "SQL": Trigger(
        lambda app: app.sql_trigger("message", "Invoices", "Sql"),
        lambda id: {"Operation": 1, "Item": {"Id": 1, "Version": id}},
        is_batch=True,
    ),
    "Timer": Trigger(lambda app: app.timer_trigger("message", "0 0 * * * *"), lambda _: TimerRequest(past_due=False)),
    "HTTP": Trigger(
        _route, lambda id: func.HttpRequest("POST", "/", headers=_headers(id), body=b""), response=func.HttpResponse
    ),
    "HTTP streams": Trigger(
        functools.partial(_route, route="streams"), lambda id: starlette_request(_headers(id)), response=Response
    ),
    "Durable activity": Trigger(
        lambda app: app.generic_trigger("message", type="activityTrigger"), lambda id: {"invoiceId": id}
    ),
}


def swallowing(function, is_async):
    """Add a decorator of the kind that only logs exceptions."""

    def logged(message):
        with suppress(Exception):
            return function(message)

    async def logged_async(message):
        with suppress(Exception):
            return await function(message)

    return functools.wraps(function)(logged_async if is_async else logged)


def looping(work, is_async):
    def read(message):
        for item in message:
            work(item)

    async def read_async(message):
        for item in message:
            await work(item)

    return read_async if is_async else read


class Storage:
    """Makes every request for a harness's keys and parked messages fail while `is_down` is set."""

    def __init__(self, harness):
        self.is_down, self.failures = False, 0
        self.cause: Exception | None = None
        self.is_parking_down = False
        runtime = harness._sandbox.once.runtime
        runtime.parking = SimpleNamespace(park=self._failing(runtime.parking.park, parks=True))
        for name, store in runtime.stores.items():
            requests = {"read": self._failing(store.read), "commit": self._failing(store.commit)}
            runtime.stores[name] = SimpleNamespace(
                partition_property=store.partition_property, traits=store.traits, **requests
            )

    def _failing(self, request, *, parks=False):
        async def call(*args, **kwargs):
            if self.is_down or (parks and self.is_parking_down):
                self.failures += 1
                raise TransientFailure("The storage account is down.") from self.cause
            return await request(*args, **kwargs)

        return call
