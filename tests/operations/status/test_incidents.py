"""Once the cause of an incident is fixed, the commands that `status` prints repair all of its messages."""

import asyncio
import json
import logging
import re
import shlex
import socket
import sys
from contextlib import AsyncExitStack
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from aiohttp import web
from azure.servicebus import ServiceBusMessage

from local.monitor import Monitor
from shared.idempotency import Busy, Delivery, DeliveryEnded, Rejected, TransientFailure
from shared.operations.environment.services import Services
from shared.operations.environment.target import Target
from shared.operations.status import backlog, problems
from shared.timers.due import catch_up
from shared.timers.firing import OccurrenceRejected
from shared.transports.resubmission import as_first_sent
from tests.operations.incident_app import app, causes, fees_charged, guide
from tests.operations.status.test_live import World
from tests.support.console import console_for
from tests.support.terminal import run, with_reason

APP = "tests.operations.incident_app:app"
ACCOUNTS = [f"a{number:02}" for number in range(25)]
WITHOUT_CONSUMER = """
from idempotent_consumers.app import IdempotentApp

app = IdempotentApp(database="shop")
app.container("accounts", partition_key="/account")
"""


class Incident:
    """Plays the producer, the Functions host and a provider that has no look-up and ignores idempotency keys."""

    def __init__(self, hotel, exits):
        self.hotel, self.charged, self._exits = hotel, [], exits
        self._consumer = hotel.services.consumers["orders"].consumer
        self._socket = exits.enter_context(socket.socket())
        self._socket.bind(("127.0.0.1", 0))  # It refuses connections until the provider listens.
        guide.payments_url = SimpleNamespace(value=f"http://127.0.0.1:{self._socket.getsockname()[1]}")

    async def begin(self, cause):
        causes.add(cause)
        if cause == "handler bug":  # Skip the hour for which a bug that affects every message is retried.
            holding = replace(self._consumer.holding, longest=timedelta(microseconds=1))
            self._consumer = replace(self._consumer, holding=holding)
        if cause != "outage":
            await self._start_provider()
        await self.send(ACCOUNTS)
        await self.run_app()

    async def send(self, accounts):
        bodies = {each: json.dumps({"account": each, "amount": 5}) for each in accounts}
        async with self.hotel.services.service_bus().get_queue_sender("orders") as sender:
            await sender.send_messages([ServiceBusMessage(body, message_id=f"m-{id}") for id, body in bodies.items()])

    async def fix(self):
        if "outage" in causes:
            await self._start_provider()
        causes.clear()

    async def run_app(self):
        """Deliver and settle messages until the queue is empty."""
        async with self.hotel.services.service_bus().get_queue_receiver("orders") as receiver:
            while waiting := self.hotel.counts("orders")[0]:
                messages = await receiver.receive_messages(waiting, 30)
                await asyncio.gather(*(self._deliver(receiver, each) for each in messages))

    async def _deliver(self, receiver, message):
        properties = {name.decode(): value.decode() for name, value in (message.application_properties or {}).items()}
        body, attempt = b"".join(message.body), message.delivery_count + 1
        delivery = Delivery(
            source="orders", message_id=message.message_id, body=body, attempt=attempt, properties=properties
        )
        try:
            outcome = await self._consumer.consume(as_first_sent(delivery), retry_budget=0)
        except (TransientFailure, KeyError):
            return await receiver.abandon_message(message)
        if isinstance(outcome, Busy):
            return await receiver.abandon_message(message)
        if isinstance(outcome, Rejected):
            return await receiver.dead_letter_message(message, outcome.reason.value, outcome.description)
        return await receiver.complete_message(message)

    async def _start_provider(self):
        async def transfer(request):
            if "declined call" in causes:
                return web.Response(status=402)
            self.charged.append((await request.json())["account"])
            return web.json_response({"id": "t"})

        provider = web.Application()
        provider.add_routes([web.post("/transfers", transfer)])
        runner = web.AppRunner(provider)
        await runner.setup()
        self._exits.push_async_callback(runner.cleanup)
        await web.SockSite(runner, self._socket).start()


@pytest.fixture
async def incident(hotel):
    async with AsyncExitStack() as exits:
        exits.callback(causes.clear)
        yield Incident(hotel, exits)


@pytest.mark.parametrize(
    ("cause", "reason", "expected"),
    [
        ("renamed field", "Malformed", ["resubmit"]),
        ("outage", "MaxDeliveryCountExceeded", ["resubmit"]),
        ("declined call", "Refused", ["lift", "resubmit"]),
        ("handler bug", "Failed", ["resubmit"]),
    ],
)
async def test_the_printed_commands_repair_the_whole_incident(hotel, incident, cause, reason, expected):
    await incident.begin(cause)
    assert (hotel.counts("orders"), incident.charged) == ((0, 25), [])
    await incident.fix()

    status, actions = await hotel.cli("status"), []
    assert f"25 × {reason}" in status.out
    assert ("crash" in status.out) == (reason == "MaxDeliveryCountExceeded")
    while status.code and len(actions) < 3:
        _, *words = shlex.split(re.search(r"  Next: .*\n(.*)", status.out)[1])
        ran = await run(*with_reason(words))
        assert ran.code == 0, ran
        actions.append(words[5])  # It follows --app, --settings and their values, and the command.
        await incident.run_app()
        status = await hotel.cli("status")

    assert (status.code, actions) == (0, expected), status.out
    assert sorted(incident.charged) == ACCOUNTS
    totals = [await hotel.services.runtime.stores["accounts"].read(each, "total") for each in ACCOUNTS]
    assert [each.body["cents"] for each in totals] == [5] * 25


async def test_following_the_advice_for_a_removed_consumer_hides_no_message(hotel, incident, tmp_path, monkeypatch):
    await incident.begin("renamed field")
    await incident.send(["late-1", "late-2"])
    (tmp_path / "function_app.py").write_text(WITHOUT_CONSUMER)
    hotel.cli.file.write_text(json.dumps({"Values": hotel.cli.settings}))
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", sys.path.copy())
    monkeypatch.setattr(problems, "clock", lambda: datetime.now(UTC) + backlog.STALLED_AFTER)
    monkeypatch.setattr(backlog, "pause", AsyncMock())

    async def without_consumer(*words):
        monkeypatch.delitem(sys.modules, "function_app", raising=False)
        try:
            return await run(*words)
        finally:
            sys.modules.pop("function_app", None)

    advice = (await without_consumer("--settings", hotel.cli.file, "topology")).out.partition("queues.orders")[2]
    [check] = re.findall(r"^    \S+ (.*)", advice, re.MULTILINE)
    groups = (await without_consumer(*shlex.split(check), "--json")).json["groups"]
    listed = [(each["owner"], each["reason"], each["count"]) for each in groups]
    assert listed == [("orders", "not read", 2), ("orders", "Malformed", 25)], "so the entry must stay"
    commands = [with_reason(shlex.split(each["next_step"]["command"])[1:]) for each in groups]
    for command in commands:
        await without_consumer(*command)
    assert hotel.counts("orders") == (2, 25)

    await incident.fix()
    assert (await run("--app", APP, *commands[-1])).code == 0
    await incident.run_app()
    assert (hotel.counts("orders"), sorted(incident.charged)) == ((0, 0), [*ACCOUNTS, "late-1", "late-2"])


@pytest.fixture
async def declined_fee(hotel, tmp_path, caplog):
    """Run the timer `fees`, whose second step is declined, and send its log to Application Insights."""
    caplog.set_level(logging.INFO, "idempotency")
    caplog.set_level(logging.INFO, "idempotency.operators")  # A command sets this level, and caplog restores it.
    events = []
    timer = hotel.services.consumers["fees"]
    timer = replace(timer, consumer=replace(timer.consumer, hook=events.append))

    async with Monitor.serving(directory=tmp_path) as monitor, AsyncExitStack() as exits:
        exits.callback(causes.clear)
        exits.callback(fees_charged.clear)
        hotel.cli.settings["APPLICATIONINSIGHTS_CONNECTION_STRING"] = monitor.connection_string

        causes.add("declined card")
        with pytest.raises(OccurrenceRejected):
            await catch_up(timer)
        world = World(caplog=caplog, monitor=monitor, logged_at=datetime.now(UTC))
        await world.log(*(event for event in events if isinstance(event, DeliveryEnded)))
        yield timer


async def test_the_printed_command_lets_a_timer_continue_after_a_declined_card(hotel, declined_fee):
    causes.clear()
    [group] = (await hotel.cli.json("status", code=1))["groups"]
    step = group["next_step"]
    assert "later occurrences wait" in step["advice"]
    assert step in (await hotel.cli.json("explain", group["message_id"]))["next_steps"]

    assert (await hotel.cli(*with_reason(step["arguments"]))).code == 0
    assert "effects lift" not in (await hotel.cli("status")).out
    await catch_up(declined_fee)

    assert [fee.account for fee in fees_charged] == ["a", "b", "c"]
    assert (await hotel.cli("status")).code == 0


async def test_the_console_offers_to_lift_a_timers_refusal(hotel, declined_fee):
    services = Services.of(app, Target("the test", hotel.cli.settings))
    async with AsyncExitStack() as exits:
        exits.push_async_callback(services.close)
        console = await exits.enter_async_context(console_for(services))

        assert "Lift refusal…" in await console.get("/")
        assert "Lift refusal…" in await console.get("/history?id=b")
