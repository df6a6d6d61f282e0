"""Runs one scenario, and checks the stored histories against what an operator can see."""

import asyncio
import logging
from contextlib import contextmanager
from datetime import timedelta
from logging.handlers import BufferingHandler
from math import inf
from unittest.mock import patch

from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader
from opentelemetry.sdk.resources import Resource
from opentelemetry.trace import NoOpTracer

from shared.idempotency import Doubtful, Holding, Refused, TransientFailure
from shared.stores.memory import MemoryStore
from shared.telemetry import Telemetry
from tests.support.effect_bench import LoopClock
from tests.support.failing_app import failing_app, history_of
from tests.support.virtual_host import VirtualHost, now

from ..generated.oracle import Violation

LONGEST = 900
BRIEF = 10
"""A fault of up to this many seconds is over before the retry policy may reject an event."""


class Database(MemoryStore):
    def __init__(self, scenario):
        super().__init__("order", clock=LoopClock())
        self.outage = scenario.outage or ()
        self.committed_ids = set()
        self._loses_response = scenario.loses_responses

    async def read(self, *arguments, **options):
        self._fail_if_down()
        return await super().read(*arguments, **options)

    async def read_many(self, *arguments, **options):
        self._fail_if_down()
        return await super().read_many(*arguments, **options)

    async def read_across(self, places):
        self._fail_if_down()
        return await super().read_across(places)

    async def commit(self, partition, operations):
        self._fail_if_down()
        etags = await super().commit(partition, operations)
        self.committed_ids |= {operation.id for operation in operations}
        if now() in self.outage and any(operation.id == "history" for operation in operations):
            self._loses_response = False
            raise Doubtful("The response was lost.")
        return etags

    def _fail_if_down(self):
        if now() in self.outage and not self._loses_response:
            raise TransientFailure("The database is down.")


class World:
    def __init__(self, scenario, _schedule):
        self.scenario = scenario
        self.log = []
        self.reached = set()
        self._metrics = InMemoryMetricReader()
        self._met = set()
        self._database = Database(scenario)

    async def run(self):
        scenario = self.scenario
        host = self._start_host()
        events = [{"order": order, "n": n} for n, order in enumerate(scenario.orders)]
        limit = (len(scenario.faults) + len(scenario.look_ups) + 1) * LONGEST

        with _library_log() as records:
            for batch in (events[:-1], events[-1:]):
                seconds = await host.read_batch(batch, within=limit)
                is_healthy = not self._met and not scenario.outage
                if seconds == inf or (is_healthy and seconds > BRIEF):
                    raise Violation("The hub partition waited for longer than its faults allow.")

        endings = [record for record in records if getattr(record, "event", None) == "DeliveryEnded"]
        rejections = [int(record.messageId) for record in endings if record.outcome == "rejected"]
        self._check_rejections(rejections, host.set_aside)

        host.store.outage = ()
        for order in sorted({*scenario.orders}):
            sent = [event["n"] for event in events if event["order"] == order]
            self._check_history(await history_of(host.store, order), sent, rejections, host.set_aside)

    def _start_host(self):
        scenario = self.scenario
        functions = [failure.function for failure in (*scenario.faults, *scenario.look_ups)]
        functions += ["effect"] if scenario.has_effects else []
        app = failing_app("on_event_hub", functions, self._trip, holding=Holding(longest=timedelta(seconds=LONGEST)))

        meter = MeterProvider([self._metrics], Resource.get_empty(), shutdown_on_exit=False).get_meter("hubs")
        host = VirtualHost(app, store=self._database, telemetry=Telemetry(meter, NoOpTracer(), LoopClock()))
        if scenario.restart_at:
            asyncio.get_running_loop().call_at(scenario.restart_at, host.restart)
        return host

    def _trip(self, function, n):
        for fault in self.scenario.faults:
            if (fault.function, fault.event) == (function, n) and now() in fault.period:
                self._met.add(fault)
                self.reached.add(function)
                if len({(met.function, met.error) for met in self._met}) > 1:
                    self.reached.add("different faults")
                self.log.append((now(), function, n, fault.error.__name__))
                raise fault.error("The registry is down.")

        for look_up in self.scenario.look_ups:
            is_missing = f"step-{look_up.needs}" not in self._database.committed_ids
            if (look_up.function, look_up.event) == (function, n) and is_missing:
                self.reached.add("needs an earlier event")
                self.log.append((now(), function, n, "needs", look_up.needs))
                raise look_up.error("The parcel is not known yet.")

        if function == "handler":
            self.log.append((now(), function, n))

    def _check_rejections(self, logged, parked):
        if len(logged) != self._counted_rejections():
            raise Violation(f"The log has the rejections {logged}, but {self._counted_rejections()} were counted.")
        if silent := {*parked} - {*logged}:
            raise Violation(f"{silent} were parked without a logged rejection.")
        if healthy := {*logged} - {fault.event for fault in self._met} - self._held_up_look_ups():
            raise Violation(f"{healthy} were rejected, although they met no fault.")

    def _held_up_look_ups(self):
        """Return the events with a look-up that come after a lasting fault, which can hold back what they need."""
        lasting = [fault.event for fault in self._met if fault.period.seconds > BRIEF or fault.error is Refused]
        return {look_up.event for look_up in self.scenario.look_ups if look_up.event > min(lasting, default=inf)}

    def _check_history(self, applied, sent, rejected, parked):
        if len(applied) > len({*applied}):
            raise Violation(f"An event was applied twice: {applied}")
        if lost := {*sent} - {*applied} - {*parked}:
            raise Violation(f"{lost} were neither applied nor parked.")

        overtaken = {n for position, n in enumerate(applied) if n < max(applied[: position + 1])}
        if silent := overtaken - {*rejected}:
            raise Violation(f"{silent} were overtaken without a rejection: {applied}")

        if overtaken:
            self.reached.add("applied after its rejection")
        if parked:
            self.reached.add("parked")

    def _counted_rejections(self):
        [resource] = self._metrics.get_metrics_data().resource_metrics
        metrics = {metric.name: metric for scope in resource.scope_metrics for metric in scope.metrics}
        points = metrics["idempotency.deliveries"].data.data_points
        return sum(point.value for point in points if point.attributes["outcome"] == "rejected")


@contextmanager
def _library_log():
    handler = BufferingHandler(inf)
    with patch.multiple(logging.getLogger("idempotency"), handlers=[handler], propagate=False):
        yield handler.buffer
