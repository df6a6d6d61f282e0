"""The commands and the console work with the smallest and the largest value that an app can give each duration."""

import asyncio
import math
from contextlib import suppress
from datetime import timedelta
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from azure.functions.servicebus import ServiceBusMessage as TriggerMessage
from azure.servicebus import ServiceBusMessage

from shared.app import Every, IdempotentApp
from shared.idempotency import Claims, Delivery, Effect, Holding, Occurrence, TransientFailure, UnitOfWork
from shared.operations.status import backlog
from tests.support.console import console_for

APP = f"{__name__}:current_app"
BODY = b'{"tenant": "acme"}'
ZERO = timedelta()
TICK = timedelta.resolution
DECADE = timedelta(days=3_660)
MILLENNIUM = timedelta(days=365_000)
DURATIONS = {
    "longest": (TICK, timedelta.max),
    "seconds": (0, math.inf),
    "timeout": (TICK, timedelta.max),
    "retention": (TICK, timedelta(seconds=2**31 - 1)),
    "keys_honoured_for": (ZERO, timedelta.max),
    "deadline": (TICK, timedelta.max),
    "lease": (TICK, timedelta.max),
    "skew": (ZERO, timedelta.max),
    "delay": (timedelta.min, 7 * MILLENNIUM),
    "time_to_live": (timedelta(seconds=1), timedelta(days=49)),
    "period": (timedelta(seconds=1), DECADE),
    "offset": (-DECADE, DECADE),
    "once_retention": (TICK, timedelta(days=24_855)),
    "once_wait": (ZERO, timedelta.max),
}
"""The smallest and the largest value of each option. A delay must end before the year 10000."""
COMMANDS = {
    "status": "orders",
    "explain m": "payments",
    "doctor": "retries of orders",
    "effects list": "refund",
    "topology": "topology.json",
    "dead-letters resubmit --all --dry-run": "orders:1",
    "parked resubmit --all --dry-run": "refund",
}
"""Each command with a word that shows that it has reached the app's data."""
PAGES = ("/", "/dead-letters", "/parked", "/effects", "/outbox", "/history?id=m")

current_app = None


async def charge(message: dict, work: UnitOfWork) -> None:
    async def call(_key):
        raise TransientFailure("The provider did not respond.")

    await work.effect("charge", call, request=message)


async def close(run: Occurrence, work: UnitOfWork) -> None: ...


def refund(message):
    raise TimeoutError


def app_with(values):
    """Return an app that uses every duration, and its `once` function."""
    app = IdempotentApp(database="shop")
    app.queue("refunds")
    accounts = app.container("accounts", partition_key="/tenant")
    receipts = app.queue("receipts")
    shared = {"container": accounts, "partition": "tenant"}

    @app.on_webhook("portal", retention=values.retention, publishes=[receipts], **shared)
    async def confirm(message: dict, work: UnitOfWork) -> None:
        work.publish(receipts.message({}, delay=values.delay, time_to_live=values.time_to_live))

    holding = Holding(seconds=values.seconds, longest=values.longest)

    @app.on_queue("orders", holding=holding, timeout=values.timeout, **shared)
    async def place(message: dict, work: UnitOfWork) -> None: ...

    effect = Effect(name="charge", keys_honoured_for=values.keys_honoured_for, deadline=values.deadline)
    app.on_queue("payments", effects=[effect], claims=Claims(lease=values.lease, skew=values.skew), **shared)(charge)
    app.on_timer("0 0 * * * *", name="close", every=Every(values.period, values.offset), container=accounts)(close)

    trigger = app.service_bus_queue_trigger("message", "ServiceBusConnection", "refunds", data_type="binary")
    options = {"in_doubt": "stop_on_error", "retention": values.once_retention, "wait": values.once_wait}
    protected = app.once("refund", identity=lambda message: message.message_id, **options)(refund)
    trigger(protected)
    return app, protected


@pytest.fixture(params=[0, 1], ids=["smallest", "largest"])
def once_function(request, monkeypatch, azurite):
    """Declare the app that `hotel` then runs."""
    app, function = app_with(SimpleNamespace(**{name: limits[request.param] for name, limits in DURATIONS.items()}))
    monkeypatch.setitem(globals(), "current_app", app)
    monkeypatch.setenv("AzureWebJobsStorage", azurite)
    return function


@pytest.fixture
async def incident(once_function, hotel, monkeypatch):
    """Leave a marker, an unsent message, a call in doubt, a stopped key and two dead letters, all for the id `m`."""
    monkeypatch.setattr(backlog, "pause", AsyncMock())
    await hotel.deliver(BODY, "m", "portal", source="http/portal")

    payments = hotel.services.consumers["payments"].consumer
    with suppress(TransientFailure):
        await payments.consume(Delivery(source="payments", message_id="m", body=BODY), retry_budget=0)
    await hotel.services.runtime.reconcile()

    message = TriggerMessage(message_id="m", body=BODY, application_properties={}, user_properties={})
    with pytest.raises(TimeoutError):
        await asyncio.to_thread(once_function, message)
    await asyncio.to_thread(current_app._runner.close)

    for queue in ("orders", "payments"):
        await hotel.dead_letter(ServiceBusMessage(BODY, message_id="m"), queue=queue)
    return hotel


async def test_every_command_and_page_reports_on_the_app(incident, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for command, word in COMMANDS.items():
        ran = await incident.cli(*command.split())
        assert ran.code in (0, 1), ran
        assert word in ran.out, ran
        assert "OverflowError" not in ran.out

    async with console_for(incident.services) as console:
        for page in PAGES:
            await console.get(page)
