"""Runs the app in `tests.support.handlers` on in-memory stores, with a manual clock and injectable faults."""

from dataclasses import dataclass, field, replace
from typing import Any

import azure.functions as func

from shared.app import Adapters, Runtime
from shared.idempotency import DeliveryEnded, Event
from shared.stores.memory import MemoryStore
from shared.transports import http, http_resource, webhooks
from shared.transports.http import HttpConsumer
from shared.transports.parking import ParkedEvent
from shared.transports.webhooks import WebhookConsumer
from tests.support.clock import ManualClock
from tests.support.consumers import changed_consumer
from tests.support.faulty_store import FaultyStore
from tests.support.handlers import app


@dataclass
class Shop:
    """Sends requests to the app's routes. Rejected events that the app saves for an operator go into `parked`."""

    clock: ManualClock = field(default_factory=ManualClock)
    events: list[Event] = field(default_factory=list)
    parked: list[ParkedEvent] = field(default_factory=list)
    parking_failure: Exception | None = None

    def __post_init__(self) -> None:
        adapters = Adapters(
            store=lambda container: FaultyStore(MemoryStore(partition_property=container.partition_property)),
            parking=self,
            clock=self.clock,
            hook=self.events.append,
        )
        runtime = Runtime(app, {}, adapters)
        self.stores, self._consumers, self._resources = runtime.stores, runtime.consumers, runtime.resources
        self.orders, self.customers = self.stores["orders"], self.stores["customers"]

    def consumer(self, name: str) -> Any:
        return self._consumers[name].consumer

    def ends(self) -> list[str]:
        """Return the outcome of each delivery so far, as a class name such as "Processed"."""
        return [type(event.outcome).__name__ for event in self.events if isinstance(event, DeliveryEnded)]

    async def park(self, event: ParkedEvent) -> bool:
        if self.parking_failure:
            raise self.parking_failure
        self.parked.append(event)
        return True

    async def post(self, request: func.HttpRequest, **changes: Any) -> func.HttpResponse:
        """Send a request to the route that places orders. `changes` overrides fields of its `IdempotentConsumer`."""
        exposed = self._consumers["accept_order"]
        assert isinstance(exposed, HttpConsumer)
        return await http.consume(replace(exposed, consumer=changed_consumer(exposed.consumer, **changes)), request)

    async def tell(self, request: func.HttpRequest) -> func.HttpResponse:
        """Send a request to the shipment webhook."""
        exposed = self._consumers["note_shipment"]
        assert isinstance(exposed, WebhookConsumer)
        return await webhooks.consume(exposed, request)

    async def get(self, name: str, request: func.HttpRequest) -> func.HttpResponse:
        return await http_resource.get(self._resources[name], request)

    async def put(self, name: str, request: func.HttpRequest) -> func.HttpResponse:
        return await http_resource.put(self._resources[name], request)
