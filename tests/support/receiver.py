"""Passes broker messages and webhook requests to an in-memory consumer, to test how the library reads them."""

import json

import azure.functions as func

from shared.idempotency import (
    Delivery,
    DeliveryEnded,
    InboxMarker,
    Processed,
    RetentionWindow,
    StoreCall,
)
from shared.parking.rows import row_of
from shared.stores.memory import MemoryStore
from shared.transports import webhooks
from shared.transports.event_formats.cloud_events import deliveries_in
from tests.support.clock import ManualClock
from tests.support.consumers import build_consumer

STRUCTURED = "application/cloudevents+json"


def event(id="e", **more):
    return {"specversion": "1.0", "id": id, "source": "/s", "type": "t", **more}


def encoded(body):
    return body if isinstance(body, bytes) else json.dumps(body).encode()


def request(body, headers=None, query="", method="POST", **route):
    return func.HttpRequest(method, f"/api/hook?{query}", headers=headers, route_params=route, body=encoded(body))


class Receiver:
    def __init__(self, **options):
        async def handler(message, work):
            return None

        self.events, self.parked = [], {}
        self.store = MemoryStore("p", hook=self.events.append)
        parts = {"name": "c", "parse": lambda d: d, "partition": lambda _: "p", "handler": handler, "store": self.store}
        parts |= {"placement": InboxMarker(RetentionWindow(86_400)), "hook": self.events.append, "clock": ManualClock()}
        self.consumer = build_consumer(**parts | options)

    @property
    def store_calls(self):
        return sum(isinstance(each, StoreCall) for each in self.events)

    @property
    def processed(self):
        return [e.delivery for e in self.events if isinstance(e, DeliveryEnded) and isinstance(e.outcome, Processed)]

    async def send(self, body, message_id="m", **more):
        """Deliver a broker message, and return its outcome. A batch of CloudEvents has one outcome for each event.

        The result is a string of the outcomes' class names, separated by spaces. A rejection appears as its reason.
        """
        carrier = Delivery(source="q", message_id=message_id, body=encoded(body), **more)
        outcomes = await self.consumer.consume_all(deliveries_in(carrier))
        return " ".join(str(getattr(each, "reason", type(each).__name__)) for each in outcomes)

    def webhook(self, **options):
        return webhooks.WebhookConsumer("hook", self.consumer, self, **{"allowed_origins": ()} | options)

    async def post(self, request, **options):
        return (await webhooks.consume(self.webhook(**options), request)).status_code

    async def park(self, parked):
        return self.parked.setdefault(row_of(parked).entity["RowKey"], parked) is parked
