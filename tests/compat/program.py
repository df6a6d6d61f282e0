"""An app that runs on each earlier release to record test data, and on the current code to read that data.

It must load in every release, so it imports nothing from the tests and uses newer APIs only inside functions.
"""

import json
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import azure.functions as func
from azure.functions.servicebus import ServiceBusMessage

import shared.idempotency as lib
from shared.transports import service_bus
from shared.transports.parking import ParkedEvent, Position

INBOX = lib.InboxMarker(lib.RetentionWindow(86_400))
STRUCTURED, BATCH = "application/cloudevents+json", "application/cloudevents-batch+json"
BOM = b"\xef\xbb\xbf"
AT = "2026-01-05T10:00:00Z"


def text(value):
    return json.dumps(value).encode()


def event(id, **more):
    return {"specversion": "1.0", "id": id, "source": "/shop", "type": "Booked", "subject": "s", **more}


def attributes(id, **more):
    return {f"cloudEvents:{name}": value for name, value in event(id, **more).items()}


def messages(n=1):
    """Return test messages as {id: (body, properties, content type)}. `n` changes the bodies but not the IDs."""
    data = {"n": n}
    return {
        "json": (b'{"b": [1.50, 1e3, null], "a": "\\u00e9", "n": %d}' % n, {}, None),
        "json-with-bom": (BOM + text(data), {}, None),
        "raw": (b"\xff\x00%d" % n, {}, None),
        "large": (text({"n": n, "text": "x" * 100_000}), {}, None),
        "multipart": (b"--b\r\n\r\n%d\r\n--b--" % n, {}, "multipart/mixed; boundary=b"),
        "structured": (text(event("e1", data=data)), {}, STRUCTURED),
        "by-shape": (text(event("e2", data=data)), {}, None),
        "base64": (text(event("e3", data_base64=f"AAA{n}")), {}, None),
        "batch": (text([event("e4", data=data), event("e5", data=data)]), {}, BATCH),
        "binary": (text(data), attributes("e6"), "application/json"),
        "attributes-repeated": (text(event("e7", data=data)), attributes("e7"), "application/json"),
        "text-data": (text(event("e8", data=f'<a b="{n}"/>', datacontenttype="text/xml")), {}, STRUCTURED),
    }


def reinterpreted(n=1):
    """Return test messages that are not parsed in the same way by every release of this library.

    Either the releases read different message IDs, or only some reject the message. The format is that of `messages`.
    """
    data = {"n": n}
    return {
        "forwarded": (text(event("f1", data=data)), attributes("f2"), "application/json"),
        "event-with-bom": (BOM + text(event("f3", data=data)), {}, None),
        "null-base64": (text(event("f4", data=data, data_base64=None)), {}, STRUCTURED),
        "unknown-specversion": (text(event("f5", data=data, specversion="9")), {}, STRUCTURED),
        "unknown-in-batch": (text([event(id, data=data, specversion="9") for id in ("f6", "f7")]), {}, BATCH),
        "unreadable-event": (text(data), {}, STRUCTURED),
        "binary-labelled-structured": (text(data), attributes("f8"), STRUCTURED),
        "incomplete-binary": (text(data), {"ce-specversion": "1.0", "ce-id": "f9"}, None),
        "own-original-id": (text(data), {"originalMessageId": "request-1"}, None),
        "<nil>": (text(data), {}, None),
    }


SAMPLE = {
    "place_order": (
        "1/placed",
        {"orderId": "1", "customerId": "c", "currency": "EUR", "placedAt": AT}
        | {"lines": [{"sku": "A", "quantity": 1, "unitPrice": 2}]},
    ),
    "register_customer": ("c", {"customerId": "c", "name": "N", "email": "n@example.com", "registeredAt": AT}),
    "record_movement": ("m1", {"movementId": "m1", "sku": "A", "warehouse": "W", "quantity": 5, "occurredAt": AT}),
}
PARKED = {
    id: ParkedEvent(
        consumer="record_movement",
        position=Position(hub="stock-movements", partition="0", sequence_number=number),
        delivery=lib.Delivery(source="stock-movements", message_id=id, body=body, properties=given, partition_key="A"),
        reason=lib.Reason("Malformed"),
        description="Invalid.",
    )
    for number, (id, body, given) in enumerate(
        [("small", b"x", {"p": b"\x00"}), ("body-blob", b"x" * 70_000, {}), ("message-blob", b"x", {"p": "y" * 40_000})]
    )
}
LARGE_VERSION = 2**53 + 1
REQUEST_PARTS = {"system_properties": {"iothub-id": "d"}, "headers": {"x-event": "push"}, "query": {"to": ("a", "b")}}
ORIGINAL = {"body": bytes(range(256)), "properties": {"p": 1}}
REPLAY = """
import runpy, sys
from contextlib import suppress
with suppress(ImportError):  # A journal is tied to its target's name, which contains ports that vary per run.
    from shared.operations.target import Target
    Target.__str__ = lambda _: "target"
sys.argv[1:] = "place_order", "orders.jsonl", "--journal", "replay.journal"
runpy.run_module("ops.replay", run_name="__main__", alter_sys=True)
"""
URLS = ("http://localhost/api/pay?code=k", "http://localhost/api/pay?to=a&code=k")


async def nothing(*_):
    return None


def word(outcome):
    return str(getattr(outcome, "reason", type(outcome).__name__))


async def deliver(consumer, id, body=b"{}", source="q", **more):
    delivery = lib.Delivery(source=source, message_id=id, body=body, **more)
    return (await consumer.consume_all([delivery], patience=0))[0]


class Program:
    """Builds the test consumers.

    Their handlers return `result`. Recording and testing use different values, so a test can tell whether a result was
    stored by the earlier release or comes from running the handler again.
    """

    def __init__(self, app, result):
        self.app = app
        self.result = result
        self.store = app.consumer("place_order").consumer.store

    def consumer(self, name, handler=nothing, **more):
        parts = {"parse": lambda d: d, "partition": lambda _: name, "store": self.store, "placement": INBOX}
        return lib.IdempotentConsumer(name=name, handler=handler, **parts | more)

    async def through_queue(self, kind, id, body, properties, content_type, attempt=1, **more):
        """Deliver a Service Bus message and return its outcomes.

        `kind` selects how duplicates are detected: "inbox" writes a separate deduplication marker, and "entity" uses
        the document that the handler creates as the marker.
        """

        async def handler(delivery, work):
            if kind == "entity":
                work.create({"id": delivery.message_id})
            return self.result

        def message_id(delivery):
            return delivery.message_id

        events = []
        if kind == "entity":
            more |= {"placement": lib.EntityAsMarker(message_id), "partition": message_id}
        message = ServiceBusMessage(
            message_id=id,
            body=body,
            application_properties=properties,
            user_properties={},
            content_type=content_type,
            delivery_count=attempt,
            lock_token="t",
        )
        queue = service_bus.QueueConsumer("q", self.consumer(kind, handler, hook=events.append, **more))
        await service_bus.consume(queue, message, SimpleNamespace(complete=nothing, dead_letter=nothing))
        outcomes = [each.outcome for each in events if isinstance(each, lib.DeliveryEnded)]
        return {(word(outcome), getattr(outcome, "result", None)) for outcome in outcomes}

    async def sample(self, name):
        id, body = SAMPLE[name]
        if name == "record_movement":
            stream = self.app.stream_consumer(name)
            return await deliver(stream.consumer, id, text(body), stream.hub, partition_key="A")
        queue = self.app.consumer(name)
        return await deliver(queue.consumer, id, text(body), queue.queue)

    async def post(self, url, key):
        from shared.transports import http
        from shared.transports.http_answers import Answer

        async def handler(*_):
            return self.result

        route = http.HttpConsumer("pay", self.consumer("pay", handler), lambda result: Answer(200, result))
        params = dict(pair.split("=") for pair in url.partition("?")[2].split("&"))
        request = func.HttpRequest("POST", url, headers={"Idempotency-Key": key}, params=params, body=b"{}")
        response = await http.consume(route, request)
        return response.status_code, json.loads(response.get_body())

    def paying(self, perform, look_up=nothing):
        return self.consumer(
            "claim",
            lambda _, work: work.effect("pay", perform),
            effects=[lib.Effect(name="pay", look_up=look_up)],
            claims=lib.Claims(lease=timedelta(seconds=5), skew=timedelta()),
        )

    def publishing(self):
        async def publish(_, work):
            work.publish(lib.OutboxMessage(destination="t", body=b"\xffhello", subject="S", properties={"p": 1}))
            work.publish(lib.OutboxMessage(destination="t", body=b'{"n": 1.50}', subject="T"))

        return self.consumer("outbox", publish, publishes=[lib.Destination("t", lib.DestinationKind.TOPIC)])

    def publishing_with_options(self):
        async def publish(_, work):
            options = {"reply_to": "replies", "time_to_live": timedelta(hours=1), "message_id": "own-id"}
            work.publish(lib.OutboxMessage(destination="t", body=b"{}", **options))

        destination = lib.Destination("t", lib.DestinationKind.TOPIC, when_refused=lib.WhenRefused.KEY_WAITS)
        return self.consumer("outbox-options", publish, publishes=[destination])

    async def unsent(self, partition):
        found = await self.store.unsent(datetime.fromtimestamp(0, UTC), datetime(2100, 1, 1, tzinfo=UTC))
        return [lib.Unsent.read(each.body, partition=at, etag=each.etag) for at, each in found if at == partition]

    def paying_each(self, performs):
        async def pay(_, work):
            return [await work.effect("pay", perform, key=item) for item, perform in performs.items()]

        return replace(self.paying(nothing), handler=pay)

    def creating(self):
        async def create(_, work):
            work.create({"id": "entity"})
            return self.result

        return self.consumer("create", create, placement=lib.EntityAsMarker(lambda _: "entity"))

    def versioned(self, version, name="versions"):
        return self.consumer(name, versions=lib.Versions(lambda _: version))

    def ordered(self, handler=nothing, name="line"):
        return self.consumer(name, handler, line=lib.Line(10))

    def latest(self, version, name="latest"):
        state = lib.State({"id": "state"}, version)
        return lib.LatestStateConsumer(
            name=name, parse=lambda d: d, partition=lambda _: name, store=self.store, state=lambda _: state
        )
