"""A test app for the formats of version 0.15.0: fences, request markers, latest states' markers and renewed markers.

It must import nothing from the tests, because it is also run with a release's code to record the test data.
"""

import asyncio
import json
from contextlib import aclosing, asynccontextmanager
from datetime import UTC, datetime, timedelta
from operator import itemgetter
from types import SimpleNamespace

import azure.functions as func

import shared.idempotency as lib
from shared.app import Adapters, IdempotentApp, Runtime
from shared.transports import http

START = datetime(2026, 1, 5, 10, tzinfo=UTC)
FAR_FUTURE = "2236-02-07T06:28:00Z"


class Clinic:
    """Its handlers return `result`, which tells a recorded result from a new one."""

    def __init__(self, settings, result):
        self.charges = []
        self._settings = settings
        self.app = app = IdempotentApp(database="retail")
        wards = {"container": app.container("wards", partition_key="/wardId"), "partition": "ward"}
        beds = {"container": app.container("beds", partition_key="/wardId"), "partition": "ward"}
        alerts = app.topic("alerts")

        async def admit(message, work):
            if await work.find({"bed": message["bed"]}):
                raise lib.Refused("The bed is taken.")
            if message.get("pays"):
                await work.effect("charge", self._charge, request=message["bed"])
            work.create({"id": message["patient"], "bed": message["bed"]})
            return result

        @app.on_queue("admissions", **wards)
        async def admit_for_free(message: dict, work: lib.UnitOfWork) -> str:
            return await admit(message, work)

        @app.on_queue("paid-admissions", effects=[lib.Effect(name="charge")], **wards)
        async def admit_for_a_fee(message: dict, work: lib.UnitOfWork) -> str:
            return await admit(message | {"pays": True}, work)

        @app.on_http("visits", name="visits", **wards)
        async def book_visit(message: dict, work: lib.UnitOfWork) -> str:
            return result

        @app.on_queue("rounds", **wards)
        async def note_round(message: dict, work: lib.UnitOfWork) -> str:
            return result

        @app.on_queue("readings", versions=lib.Versions("at", entity="bed"), **wards)
        async def note_reading(message: dict, work: lib.UnitOfWork) -> str:
            return result

        @app.on_queue("bed-states", latest_state=True, **beds)
        def set_state(message: dict) -> lib.State:
            return lib.State({"id": message["bed"], "state": message["state"]}, message["version"])

        @app.on_queue("removed-beds", **beds)
        async def remove_bed(message: dict, work: lib.UnitOfWork) -> None:
            await work.get(message["bed"])
            work.delete(message["bed"])

        @app.on_queue("calls", publishes=[alerts], **wards)
        async def call_nurse(message: dict, work: lib.UnitOfWork) -> None:
            work.publish(alerts.message("help", session_id=message["ward"]))

        @app.on_subscription(alerts, "nurses", sessions=True, **wards)
        async def page_nurse(message: dict, work: lib.UnitOfWork) -> None: ...

        @app.on_subscription(alerts, "statistics", **wards)
        async def count_alert(message: dict, work: lib.UnitOfWork) -> None: ...

        @app.once("remind", identity=itemgetter("id"), fingerprint=None, in_doubt="repeat")
        async def remind(message) -> str:
            return result

        self.remind = remind

    async def _charge(self, key):
        self.charges.append(key)

    @asynccontextmanager
    async def runtime(self, days=0, **adapters):
        """Provide a new worker, whose clock stands this many days after `START`."""
        now = START + timedelta(days=days)
        clock = SimpleNamespace(now=lambda: now, monotonic=lib.SystemClock().monotonic, sleep=asyncio.sleep)
        async with aclosing(Runtime(self.app, self._settings, Adapters(clock=clock, **adapters))) as runtime:
            yield runtime

    async def send(self, queue, id, *, days=0, **body):
        delivery = lib.Delivery(source=queue, message_id=id, body=json.dumps(body).encode())
        async with self.runtime(days) as runtime:
            return await runtime.consumers[queue].consumer.consume(delivery, retry_budget=0)

    async def post_visit(self, function_key):
        """Send the same request as always, and return the response's status and body."""
        headers = {"Idempotency-Key": "visit-1", "x-functions-key": function_key}
        request = func.HttpRequest("POST", "http://localhost/api/visits", headers=headers, body=b'{"ward": "visited"}')
        async with self.runtime() as runtime:
            response = await http.consume(runtime.consumers["visits"], request)
        return response.status_code, json.loads(response.get_body())


app = Clinic({}, "processed again").app
