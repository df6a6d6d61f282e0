"""Protects each item of a batch with `once`, for Event Hubs, Service Bus, the change feed, Kafka and SQL.

A trigger can redeliver an item in another batch, so `once` is on a helper that handles one item. Every helper passes
`in_doubt="repeat"`, because `save` overwrites an item by its id, and so does no harm twice. Each gets its
item as it arrived, so `fingerprint="content"` compares all of it.

Each loop treats two kinds of exception differently:

* A permanent error, such as a missing field, would recur on every try. The loop saves that item to a blob, and
  continues. Watch the container `failed-items` yourself, because `idempotent-consumers status` does not read it.
* Any other exception ends the loop, so that no later item overtakes the failed one. The trigger then retries the
  whole function, and `once` skips the items that are finished.

A helper with another `in_doubt=`, such as a payment, raises `Rejection` for a parked item. Its loop must also catch
that, and continue with the next item.

docs/once-triggers.md#batches has the limits of helpers and of each trigger.
"""

import hashlib
import json
import logging
import os
from contextlib import suppress
from typing import Any, List  # noqa: UP035

import azure.functions as func
from azure.core.exceptions import ResourceExistsError
from azure.storage.blob import ContainerClient
from idempotent_consumers.app import IdempotentApp

PERMANENT = (KeyError, TypeError, ValueError)  # Add your own permanent errors.
SQL_DELETE = 2

app = IdempotentApp()


def save(item: dict[str, Any]) -> None:
    """Stands for your own work, which overwrites an item by its id."""
    logging.info("Saved %s", item["id"])


def id_in_body(message: Any) -> Any:
    return json.loads(message.get_body())["id"]


def set_aside(body: bytes) -> None:
    """Save an item in the container `failed-items`. Items with the same body share one blob.

    This uses a client, because an output binding is not written if a later item fails the invocation. If your app
    uses a managed identity, create the client from the blob endpoint and a credential.
    """
    name = hashlib.sha256(body).hexdigest()
    logging.exception("An item cannot be processed, and goes to the blob failed-items/%s", name)
    account = os.environ["AzureWebJobsStorage"]
    with ContainerClient.from_connection_string(account, "failed-items") as container:
        with suppress(ResourceExistsError):
            container.create_container()
        container.upload_blob(name, body, overwrite=True)


@app.once("save-reading", identity=id_in_body, fingerprint="content", in_doubt="repeat")
def save_reading(event: func.EventHubEvent) -> dict[str, Any]:
    reading = json.loads(event.get_body())
    save(reading)
    return {"id": reading["id"]}


@app.retry(strategy="fixed_delay", max_retry_count="-1", delay_interval="00:00:10")
@app.event_hub_message_trigger(
    "events",
    event_hub_name="readings",
    consumer_group="$Default",  # Each function on this hub needs its own.
    connection="EventHubConnection",
    cardinality="many",
    data_type="binary",
)
@app.queue_output("$return", "saved-readings", "AzureWebJobsStorage")
def read_batch(events: List[func.EventHubEvent]) -> str:  # noqa: UP006
    """Save each partition's events in order, and send their ids to a queue.

    For a finished event, the helper returns the recorded result. A retried batch therefore still sends every id, and
    the id of a duplicate is sent a second time. If you need no output, leave out `queue_output` and return nothing.
    """
    notices: list[dict[str, Any]] = []
    for event in events:
        try:
            notice = save_reading(event)
        except PERMANENT:
            set_aside(event.get_body())
            continue
        if notice:  # It is None if the event was parked, or if a copy's result was not recorded.
            notices.append(notice)
    return json.dumps(notices)  # The host sends each element as a message.


@app.once("save-return", identity=id_in_body, fingerprint="content", in_doubt="repeat")
def save_return(message: func.ServiceBusMessage) -> None:
    save(json.loads(message.get_body()))


@app.service_bus_queue_trigger(
    "messages", queue_name="returns", connection="ServiceBusConnection", cardinality="many", data_type="binary"
)
def read_returns(messages: List[func.ServiceBusMessage]) -> None:  # noqa: UP006
    """This trigger takes no retry policy. A failure uses up one delivery of each message in the batch."""
    for message in messages:
        try:
            save_return(message)
        except PERMANENT:
            set_aside(message.get_body())


@app.once(
    "save-product",
    identity=lambda document: (document["id"], document["_etag"]),
    fingerprint="content",
    in_doubt="repeat",
)
def save_product(document: func.Document) -> None:
    save(dict(document))


@app.retry(strategy="fixed_delay", max_retry_count="-1", delay_interval="00:00:10")
@app.cosmos_db_trigger(
    "documents",
    connection="CosmosConnection",
    database_name="shop",
    container_name="products",
    lease_container_prefix="read-products",  # Each function on this container needs its own.
)
def read_products(documents: func.DocumentList) -> None:
    """In host.json, set `extensions.cosmosDB.serializerSettings.dateParseHandling` to "None".

    Otherwise one stored string that looks like an impossible time stops the feed.
    """
    for document in documents:
        try:
            save_product(document)
        except PERMANENT:
            set_aside(document.to_json().encode())


@app.once("save-click", identity=id_in_body, fingerprint="content", in_doubt="repeat")
def save_click(event: func.KafkaEvent) -> None:
    save(json.loads(event.get_body()))


@app.retry(strategy="fixed_delay", max_retry_count="-1", delay_interval="00:00:10")
@app.kafka_trigger(
    "events", topic="clicks", broker_list="%Brokers%", consumer_group="shop", cardinality="many", data_type="binary"
)
def read_clicks(events: List[func.KafkaEvent]) -> None:  # noqa: UP006
    """Add your broker's authentication to the trigger."""
    for event in events:
        try:
            save_click(event)
        except PERMANENT:
            set_aside(event.get_body())


@app.once(
    "save-customer",
    identity=lambda change: (change["Item"]["Id"], change["Item"]["Version"]),
    fingerprint="content",
    in_doubt="repeat",
)
def save_customer(change: dict[str, Any]) -> None:
    save({"id": change["Item"]["Id"], "row": change["Item"]})


@app.sql_trigger("changes", table_name="dbo.Customers", connection_string_setting="SqlConnection")
def read_customers(changes: str) -> None:
    """`Version` is a column that changes with each write.

    A deleted row has no version, so deletions are handled outside the helper, and can be handled twice.
    """
    for change in json.loads(changes):
        try:
            if change["Operation"] == SQL_DELETE:
                save({"id": change["Item"]["Id"], "row": None})
            else:
                save_customer(change)
        except PERMANENT:
            set_aside(json.dumps(change).encode())
