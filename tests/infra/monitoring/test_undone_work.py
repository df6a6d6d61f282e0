"""Runs each kind of trigger into each way in which its work can end, and checks which alerts fire."""

import asyncio
from collections import defaultdict
from dataclasses import replace
from unittest.mock import AsyncMock

import azure.functions as func
import pytest

from shared.app import Adapters, IdempotentApp, Runtime
from shared.app.declarations.discovery import connect_once
from shared.app.function_builders import builders_of, function_of
from shared.app.once.runner import RUNNER
from shared.app.wiring.triggers import functions_for
from shared.idempotency import Refused, TransientFailure
from shared.operations.project.deployment import deployment_section
from shared.stores.memory import MemoryStore

from . import triggers
from .azure_monitor import Workspace, deploy
from .recording import Recording

MINUTES = 25
TABLE = """
trigger             refused            no_id              bug               service_down      database_down     hangs
queue               rejected-messages  rejected-messages  new-dead-letters  failing-messages  failing-commits   failing-code
subscription        rejected-messages  rejected-messages  new-dead-letters  failing-messages  failing-commits   failing-code
session             line-stopped       line-stopped       line-stopped      failing-messages  failing-commits   failing-code
hub                 parked-events      parked-events      failing-code      failing-messages  failing-commits   failing-code
timer               rejected-messages  -                  failing-messages  failing-messages  failing-messages  failing-messages
webhook             parked-events      parked-events      app-answers-5xx   app-answers-5xx   app-answers-5xx   app-answers-5xx
http                none               none               app-answers-5xx   app-answers-5xx   app-answers-5xx   app-answers-5xx
once_storage_queue  failing-messages   parked-events      failing-messages  failing-messages  failing-messages  none
once_service_bus    failing-messages   parked-events      failing-messages  failing-messages  failing-messages  none
once_hub            failing-messages   parked-events      failing-messages  failing-messages  failing-messages  none
once_timer          failing-messages   parked-events      failing-messages  failing-messages  failing-messages  none
once_route          app-answers-5xx    none               app-answers-5xx   app-answers-5xx   app-answers-5xx   none
once_helper         failing-messages   parked-events      failing-messages  failing-messages  failing-messages  none
"""  # noqa: E501
"""An alert that must fire in each case. The manual lists the cases with `none`, and `-` cannot occur."""


def cells():
    [_, *ways], *rows = (line.split() for line in TABLE.strip().splitlines())
    for trigger, *alerts in rows:
        yield from (((trigger, way), alert) for way, alert in zip(ways, alerts, strict=True) if alert != "-")
        yield (trigger, "duplicate"), "none"
        if trigger not in ("once_route", "once_helper"):  # Nothing retries these.
            way = "heals_at_once" if trigger in ("timer", "webhook", "http") else "heals_in_minutes"
            yield (trigger, way), "none"


CASES = dict(cells()) | {
    ("webhook", "wrong_signature"): "requests-refused",
    ("once_storage_queue", "in_doubt"): "parked-events",
    ("once_route", "in_doubt"): "parked-events",
    ("once_route", "responds_404"): "none",
    ("once_route", "responds_500"): "app-answers-5xx",
    ("once_storage_queue", "identity_heals"): "none",
    ("once_storage_queue", "identity_fails"): "failing-messages",
    ("once_hub", "identity_fails"): "event-lag",
    ("hub", "cannot_park"): "failing-messages",
    ("webhook", "cannot_park"): "app-answers-5xx",
    ("timer_due", "bug"): "failing-messages",
    ("timer_due", "service_down"): "failing-messages",
    ("timer_due", "daily_run_fails"): "failing-messages",
    ("timer_due", "next_run_succeeds"): "none",
    ("timer_steps", "daily_run_leaves_steps"): "failing-messages",
    ("timer_steps", "next_run_finishes"): "none",
}
QUIET_OUTCOMES = {
    "refused": {"rejected"},
    "no_id": {"rejected"},
    "hangs": set(),
    "duplicate": {"processed", "duplicate"},
    "heals_at_once": {"processed"},
    "heals_in_minutes": {"failed", "processed"},
    "identity_heals": {"failed", "processed"},
    "next_run_succeeds": {"processed"},
    "next_run_finishes": {"failed", "processed"},
    "responds_404": {"failed"},
}
"""What the deliveries of a case without an alert must have done, so that it is not quiet because it never ran."""


def work_for(way, clock):
    async def hang():
        await asyncio.sleep(86_400)

    async def heal():
        if clock.monotonic() < 240:
            raise TransientFailure("The service is down.")

    effects = {
        "refused": Refused("The account is closed."),
        "bug": RuntimeError,
        "cannot_park": Refused("The account is closed."),
        "daily_run_fails": RuntimeError,
        "next_run_succeeds": [RuntimeError, None, None],
        "in_doubt": TimeoutError,
        "service_down": TransientFailure("The service is down."),
        "hangs": hang,
        "heals_in_minutes": heal,
        "heals_at_once": [TransientFailure("The service is down."), None],
        "responds_404": [func.HttpResponse(status_code=404)],
        "responds_500": [func.HttpResponse(status_code=500)],
    }
    return AsyncMock(side_effect=effects.get(way), return_value=None)


def identity_for(way):
    failures = [ConnectionError()] * {"identity_heals": 1, "identity_fails": 100}.get(way, 0)

    def identity(_message):
        if failures:
            raise failures.pop()
        return None if way == "no_id" else "id-1"

    return identity


class DownStore(MemoryStore):
    async def read(self, *_, **__):
        self._fail("read")

    async def commit(self, *_):
        self._fail("commit")

    def _fail(self, operation):
        self._report(operation, 503)
        raise TransientFailure("The database responded with 503.")


class SameLoop:
    """Runs the store requests of `once` functions on the caller's event loop."""

    def __init__(self, runtime):
        self.runtime = runtime

    def run(self, call):
        return call


def load(app, recording):
    """Return the app's runtime, and each function by name."""

    def store(container):
        kind = DownStore if container.name.endswith("database_down") else MemoryStore
        return kind(container.partition_property, recording.clock, recording.telemetry.hook, container.name)

    async def park(event):
        if event.consumer.endswith("cannot_park"):
            raise TransientFailure("Storage responded with 403.")
        return True

    def with_short_timeout(_declaration, consumer):
        return replace(consumer, invocation_limit=140) if consumer.name.startswith("timer_steps") else consumer

    connect_once(app)
    adapters = Adapters(
        store=store,
        parking=AsyncMock(park=park),
        telemetry=recording.telemetry,
        clock=recording.clock,
        random=lambda: 1.0,
        customize=with_short_timeout,
    )
    runtime = Runtime(app, {}, adapters)
    functions = map(function_of, [*builders_of(app), *functions_for(runtime)])
    return runtime, {function.get_function_name(): function.get_user_function() for function in functions}


@pytest.fixture(scope="module")
def run():
    """Run all cases side by side in one app. Return the alerts that fired and the deliveries' outcomes, by case."""
    app = IdempotentApp(database="shop")
    with Recording() as recording:
        senders = []
        for trigger, way in CASES:
            work = work_for(way, recording.clock)
            function = triggers.Function(app, f"{trigger}_{way}", work, identity_for(way), recording)
            senders.append((function, getattr(triggers, trigger)(function)))
        runtime, functions = load(app, recording)

        async def deliver(function, send):
            RUNNER.set(SameLoop(runtime))
            function.invoke = functions[function.name]
            await send()
            if function.name.endswith("duplicate"):
                await send()

        recording.run([deliver(*sender) for sender in senders], MINUTES)

    rules, _ = deploy(runtime.topology.to_json() | {"deployment": deployment_section(runtime.declarations)})
    workspace = Workspace(recording.rows)
    alerts = defaultdict(set)
    for name, rule in rules.items():
        for subject in workspace.breaches(rule, MINUTES):
            alerts[subject.removeprefix("POST ")].add(name)

    outcomes = defaultdict(set)
    for row in recording.rows:
        if row["name"] == "idempotency.deliveries":
            outcomes[row["customDimensions"]["consumer"]].add(row["customDimensions"]["outcome"])
    return alerts, outcomes


@pytest.mark.parametrize(("trigger", "way"), CASES)
def test_work_that_ends_undone_raises_its_alert_and_other_work_raises_none(run, trigger, way):
    alerts, outcomes = (by_case[f"{trigger}_{way}"] for by_case in run)
    if CASES[trigger, way] == "none":
        assert alerts == set()
        assert outcomes == QUIET_OUTCOMES[way]
    else:
        assert CASES[trigger, way] in alerts
