"""Pairs ordinary handlers with the functions that a team would write by hand, and measures both.

Both parse each message into a model, and commit its documents with a marker. For an Event Hubs batch, both send one
commit for each customer. The hand-written code does not compare content, and neither records telemetry.
"""

import asyncio
import json
import logging
import statistics
import tempfile
import time
import uuid
from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial, reduce
from pathlib import Path
from types import SimpleNamespace
from typing import Any, override

import azure.functions as func
from azure.cosmos.aio import ContainerProxy
from pydantic import BaseModel

from local.stack import Stack
from shared.app import Adapters, IdempotentApp, Runtime
from shared.app.wiring.triggers import functions_for
from shared.idempotency import Delivery, UnitOfWork
from shared.stores.cosmos import CosmosStore
from shared.stores.cosmos_account import Account, open_client, open_container

from .measuring import MILLISECONDS, InstantSettlement, Phase, Samples, enqueued, received

KEY = "orderId"
"""The partition key of the local container `orders`. Its value here is the message's customer."""
_FIRST_TRY = SimpleNamespace(retry_context=SimpleNamespace(retry_count=0, max_retry_count=-1))
_RETENTION = 86_400
_CHANGED = "main"
"""The id of the document that `Changing` changes."""

type Json = dict[str, Any]
type Written = BaseModel | Json
type Consume = Callable[[Sequence[Any]], Awaitable[None]]


class Message(BaseModel):
    id: str
    customer: str


class Payment(Message):
    cents: int


@dataclass(frozen=True, kw_only=True)
class Shape(ABC):
    """A handler, its hand-written equivalent, and the messages that both get in one round."""

    messages: int
    customers: int = 10
    is_hub: bool = False

    @property
    def message_type(self) -> type[Message]:
        return Payment

    def content(self) -> Json:
        """Return a message's fields, apart from its id and its customer."""
        return {"cents": 100}

    def stored_before(self) -> list[Json]:
        """Return the documents that each customer has before the first message."""
        return []

    @abstractmethod
    def stored_after(self, messages: Sequence[Any]) -> Written:
        """Return the last document that one customer's messages must have written."""

    @abstractmethod
    async def handle(self, message: Any, work: UnitOfWork) -> None: ...

    @abstractmethod
    async def writes_by_hand(self, container: ContainerProxy, messages: Sequence[Any]) -> list[Any]:
        """Return the batch operations for one customer's messages, without their markers."""


@dataclass(frozen=True, kw_only=True)
class Creating(Shape):
    """Stores each message as a document, or what `convert` makes of it."""

    model: type[Message]
    fields: Json
    convert: Callable[[Any], Written] = lambda message: message

    @property
    @override
    def message_type(self) -> type[Message]:
        return self.model

    @override
    def content(self) -> Json:
        return self.fields

    @override
    def stored_after(self, messages: Sequence[Any]) -> Written:
        return self.convert(messages[-1])

    @override
    async def handle(self, message: Any, work: UnitOfWork) -> None:
        work.create(self.convert(message))

    @override
    async def writes_by_hand(self, container: ContainerProxy, messages: Sequence[Any]) -> list[Any]:
        return [_creation(self.convert(message), message.customer) for message in messages]


@dataclass(frozen=True, kw_only=True)
class Changing(Shape):
    """Reads the customer's document, and replaces it with what `edit` returns."""

    fields: Json
    edit: Callable[[Any, Payment], Written]

    @override
    def stored_before(self) -> list[Json]:
        return [{"id": _CHANGED, "customer": "customer", **self.fields}]

    @override
    def stored_after(self, messages: Sequence[Any]) -> Written:
        [document] = json.loads(json.dumps(self.stored_before()))  # `edit` may change it
        return self._edited(document, messages)

    @override
    async def handle(self, message: Any, work: UnitOfWork) -> None:
        work.replace(self.edit(await work.get(_CHANGED), message))

    @override
    async def writes_by_hand(self, container: ContainerProxy, messages: Sequence[Any]) -> list[Any]:
        customer = messages[0].customer
        stored = await container.read_item(_CHANGED, customer)
        edited = self._edited(stored, messages) | {KEY: customer}
        return [("replace", (_CHANGED, edited), {"if_match_etag": stored["_etag"]})]

    def _edited(self, document: Json, messages: Sequence[Payment]) -> Json:
        return reduce(lambda current, message: _as_dict(self.edit(current, message)), messages, document)


@dataclass(frozen=True, kw_only=True)
class Finding(Shape):
    """Adds up the customer's open documents, and stores the total."""

    documents: int
    fields: Json

    @override
    def stored_before(self) -> list[Json]:
        return [{"id": f"open-{n}", "status": "open", "cents": 5, **self.fields} for n in range(self.documents)]

    @override
    def stored_after(self, messages: Sequence[Any]) -> Written:
        return _total(messages[-1], self.stored_before())

    @override
    async def handle(self, message: Any, work: UnitOfWork) -> None:
        work.create(_total(message, await work.find({"status": "open"}, limit=self.documents)))

    @override
    async def writes_by_hand(self, container: ContainerProxy, messages: Sequence[Any]) -> list[Any]:
        customer = messages[0].customer
        query = "SELECT * FROM c WHERE c.status = 'open'"
        found = [item async for item in container.query_items(query, partition_key=customer, max_item_count=1000)]
        return [_creation(_total(message, found), customer) for message in messages]


def _total(message: Message, documents: Sequence[Json]) -> Json:
    return {"id": message.id, "cents": sum(document["cents"] for document in documents)}


def _as_dict(document: Written) -> Json:
    return document if isinstance(document, dict) else document.model_dump(mode="json")


def _creation(document: Written, customer: str) -> tuple[str, tuple[Json]]:
    return "create", (_as_dict(document) | {KEY: customer},)


def with_library(container: ContainerProxy, shape: Shape, consistency: str | None) -> Consume:
    """Return the trigger function that the library generates for the shape's handler."""

    async def handler(message: Any, work: UnitOfWork) -> None:
        await shape.handle(message, work)

    handler.__annotations__["message"] = shape.message_type
    app = IdempotentApp(database="retail")
    orders = app.container("orders", partition_key=f"/{KEY}")
    declare: Any = app.on_event_hub if shape.is_hub else app.on_queue
    declare("incoming", container=orders, partition="customer")(handler)

    store = CosmosStore(container=container, partition_property=KEY, account_consistency=consistency)
    runtime = Runtime(app, {"AzureWebJobsStorage": "UseDevelopmentStorage=true"}, Adapters(store=lambda _: store))
    function = functions_for(runtime)[0].build().get_user_function()

    async def one_at_a_time(messages: Sequence[Any]) -> None:
        for message in messages:
            await function(message, InstantSettlement())

    return partial(function, context=_FIRST_TRY) if shape.is_hub else one_at_a_time


async def by_hand(container: ContainerProxy, shape: Shape, arrivals: Sequence[Any]) -> None:
    async def commit(messages: Sequence[Message]) -> None:
        customer = messages[0].customer
        markers = [_creation({"id": f"marker-{message.id}", "ttl": _RETENTION}, customer) for message in messages]
        await container.execute_item_batch(markers + await shape.writes_by_hand(container, messages), customer)

    parsed = [shape.message_type.model_validate_json(arrival.get_body()) for arrival in arrivals]
    if shape.is_hub:
        await asyncio.gather(*map(commit, _by_customer(parsed)))
    else:
        for message in parsed:
            await commit([message])


def _by_customer(messages: Sequence[Message]) -> list[list[Message]]:
    groups = defaultdict(list)
    for message in messages:
        groups[message.customer].append(message)
    return list(groups.values())


def _as_events(bodies: Sequence[Json]) -> list[func.EventHubEvent]:
    """Return what the Functions worker passes to a trigger for a batch with these bodies."""
    metadata = {
        "PartitionContext": {"PartitionId": "0"},
        "PropertiesArray": [{}] * len(bodies),
        "SystemPropertiesArray": [{"message-id": body["id"], "SequenceNumber": n} for n, body in enumerate(bodies)],
    }
    typed = {name: func.meta.Datum(json.dumps(value), "json") for name, value in metadata.items()}
    event = partial(func.EventHubEvent, trigger_metadata=typed, enqueued_time=datetime.now(UTC))
    return [event(body=json.dumps(body).encode(), sequence_number=number) for number, body in enumerate(bodies)]


def _as_queue_messages(bodies: Sequence[Json]) -> list[Any]:
    sent = [Delivery(source="incoming", message_id=body["id"], body=json.dumps(body).encode()) for body in bodies]
    return [received(enqueued(delivery), Phase.NEW) for delivery in sent]


async def cpu_seconds(container: ContainerProxy, shape: Shape, consume: Consume) -> float:
    """Return the CPU time for the messages of new customers. Raises `ValueError` if a wrong document was stored."""
    customers = [uuid.uuid4().hex for _ in range(min(shape.customers, shape.messages))]
    if documents := shape.stored_before():
        for customer in customers:
            await container.execute_item_batch([_creation(document, customer) for document in documents], customer)

    bodies = [
        {"id": uuid.uuid4().hex, "customer": customers[number % len(customers)], **shape.content()}
        for number in range(shape.messages)
    ]
    arrivals = _as_events(bodies) if shape.is_hub else _as_queue_messages(bodies)

    started = time.process_time()
    await consume(arrivals)
    seconds = time.process_time() - started

    customer = customers[-1]
    messages = [shape.message_type.model_validate(body) for body in bodies if body["customer"] == customer]
    expected = _as_dict(shape.stored_after(messages))
    stored = await container.read_item(expected["id"], customer)
    if wrong := [name for name, value in expected.items() if stored.get(name) != value]:
        raise ValueError(f"The stored document differs from the expected one in {wrong}.")
    return seconds


async def compare(
    container: ContainerProxy, shape: Shape, rounds: int, consistency: str | None = None
) -> tuple[Samples, Samples]:
    """Let the library and the hand-written code take turns, and return their CPU times in that order."""
    ours = Samples()
    theirs = Samples()
    hand_written: Consume = partial(by_hand, container, shape)
    turns = [(with_library(container, shape, consistency), ours), (hand_written, theirs)]

    for consume, _ in turns:
        await cpu_seconds(container, shape, consume)  # warms up
    for _ in range(rounds):
        turns.reverse()
        for consume, samples in turns:
            samples.cpu.append(await cpu_seconds(container, shape, consume))
    return ours, theirs


def summary(ours: Samples, theirs: Samples) -> str:
    """Return the library's CPU time for a round, and its ratio to that of the hand-written code."""
    return f"{statistics.median(ours.cpu) * MILLISECONDS:.0f} ms, {ours.cpu_ratio(theirs):.2f} ×"


@asynccontextmanager
async def local_container(consistency: str | None = None) -> AsyncIterator[ContainerProxy]:
    """Start the local services, and open the container `orders`."""
    logging.disable(logging.WARNING)  # The apps have no topology.json of their own.
    with tempfile.TemporaryDirectory() as logs:
        async with Stack.running(host=False, logs=Path(logs)) as stack:
            if consistency:
                await stack.cosmos.channel.call("POST", "/_local/consistency", {"level": consistency})
            async with open_client(Account.from_connection_string(stack.cosmos.connection_string)) as client:
                yield await open_container(client, "retail", "orders", partition_key_path=f"/{KEY}")
