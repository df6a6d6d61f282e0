"""An app with every kind of generated function and with `once`, and the arguments that the host gives each."""

import json
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import azure.functions as func
from azure.functions.meta import Datum
from azure.functions.queue import QueueMessage
from azure.functions.servicebus import ServiceBusMessage
from azure.functions.timer import TimerRequest
from pydantic import BaseModel

from shared.app import IdempotentApp, Topology
from shared.idempotency import Effect, Occurrence, State

NOON = datetime(2026, 1, 1, 12, tzinfo=UTC)


class Note(BaseModel):
    owner: str
    text: str


def declare(*, in_table=False, to_hub=False):
    """The container `notes` is a table if `in_table`. Wherever the app's code runs, it reads the setting `Region`."""
    app = IdempotentApp(database="shop", topology=Topology.from_json({}))
    notes = (app.table if in_table else app.container)("notes", partition_key="/owner")
    orders = app.container("orders", partition_key="/owner")
    app.table("drafts", partition_key="/owner")
    news = (app.event_hub if to_hub else app.queue)("news")
    region = app.setting("Region")

    async def save(note: Note, work):
        work.upsert({"id": region.value})

    async def close_day(occurrence: Occurrence, work):
        work.upsert({"id": region.value})

    async def publish(note: Note, work):
        work.publish(news.message(note, subject=region.value))

    def state(note: Note):
        return State({"id": region.value}, version=1)

    async def due(_now):
        await notes.store.read("daily", region.value)
        yield Occurrence("daily", NOON)

    def id_if_valid(message):
        return message.id if "text" in message.get_json() else None

    def named(name):
        return {"name": name, "function_name": name, "container": notes, "partition": lambda _: "a"}

    def by_owner(name):
        return named(name) | {"partition": "owner"}

    app.on_queue("queue", **by_owner("queue"))(save)
    app.on_queue("session", sessions=True, **by_owner("session"))(save)
    app.on_queue("state", latest_state=True, **by_owner("latest_state"))(state)
    app.on_subscription("topic", "all", **by_owner("subscription"))(save)
    app.on_event_hub("hub", **by_owner("hub"))(save)
    app.on_event_hub("states", latest_state=True, **by_owner("hub_state"))(state)
    app.on_http("http", caller=lambda _: region.value, **by_owner("http"))(save)
    app.on_webhook("webhook", identity="owner", verify=lambda _: bool(region.value), **by_owner("webhook"))(save)
    app.on_timer("0 0 * * * *", **named("timer"))(close_day)
    app.on_timer("0 0 * * * *", due=due, **named("due"))(close_day)
    publisher = by_owner("publisher") | {"container": orders}
    app.on_queue("orders", publishes=[news], effects=[Effect(name="call")], **publisher)(publish)
    app.resource("notes/{id}", name="note", container=notes, model=Note, writable=True)
    app.health()
    app.openapi()

    @app.queue_trigger("message", "letters", "AzureWebJobsStorage")
    @app.once("once", identity=id_if_valid, container=notes, wait=timedelta(), in_doubt="repeat")
    async def once(message: func.QueueMessage):
        return region.value

    return app


def arguments_for(function, body, *, settlement=None, documents=(), retries=0, partition="0"):
    """Return the arguments of an invocation that delivers `body`. `function` is the SDK's description of it."""
    context = SimpleNamespace(retry_context=SimpleNamespace(retry_count=retries, max_retry_count=-1))
    headers = {"Idempotency-Key": "k", "Content-Type": "application/json", "If-None-Match": "*"}
    by_trigger = {
        "serviceBusTrigger": [_service_bus_message(body), settlement],
        "eventHubTrigger": [[_event(body, partition)], context],
        "cosmosDBTrigger": [documents, context],
        "httpTrigger": [func.HttpRequest("POST", "/", headers=headers, route_params={"id": "a"}, body=body)],
        "timerTrigger": [TimerRequest(schedule_status={"Next": NOON.isoformat()})],
        "queueTrigger": [QueueMessage(id="m", body=body, dequeue_count=1)],
    }
    return by_trigger[function.get_trigger().type]


def _service_bus_message(body):
    return ServiceBusMessage(
        body=body,
        message_id="m",
        session_id="a",
        delivery_count=1,
        sequence_number=1,
        enqueued_time_utc=datetime.now(UTC),
        application_properties={},
        user_properties={},
    )


def _event(body, partition):
    metadata = {
        "PartitionContext": {"PartitionId": partition},
        "SystemPropertiesArray": [{"SequenceNumber": 1, "message-id": "m"}],
        "PropertiesArray": [{}],
    }
    data = {name: Datum(json.dumps(value), "json") for name, value in metadata.items()}
    return func.EventHubEvent(body=body, trigger_metadata=data, enqueued_time=datetime.now(UTC), sequence_number=1)
