"""An operator who does only what the commands print gets a `once` message's work done once, in any state of its key."""

import asyncio
import json
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from unittest.mock import AsyncMock, patch

import pytest
from azure.functions.servicebus import ServiceBusMessage as TriggerMessage
from azure.servicebus import ServiceBusMessage

from shared.app import IdempotentApp, Runtime, Topology
from shared.operations.environment.services import Services
from shared.operations.errors import ServiceUnavailable
from shared.operations.next_steps import IRREVERSIBLE
from tests.operations.endings.stage import MINUTE, Clock
from tests.support import routes
from tests.support.console import console_for
from tests.support.terminal import WHY, with_reason

APP = f"{__name__}:app"
IN_DOUBT = ("repeat", "stop", "stop_on_error")
BY_ID = (*IN_DOUBT, "skips-outputs")
"""The queues that detect duplicates, and whose functions take the key from the message id."""
BY_BODY = "by-body"
REFUSED = "an output that the host refuses"

app = IdempotentApp(
    database="shop",
    topology=Topology.from_json(
        {
            "queues": {name: {"duplicateDetectionHistoryTimeWindow": "PT10M"} for name in (*BY_ID, BY_BODY)},
            "topics": {"sales": {"subscriptions": {"billing": {}}}},
        }
    ),
)
world = SimpleNamespace()
"""`fault` selects how a delivery fails. `charges` and `receipts` have the work and the outputs that were done."""
FUNCTIONS = {}


class Crash(BaseException):
    pass


def declare(name, trigger=None, identity=lambda message: message.message_id, **options):
    def charge(message):
        if world.fault == "crash":
            raise Crash
        if world.fault == "timeout":
            raise TimeoutError
        world.charges.append(json.loads(message.get_body())["cents"])
        return world.output

    charge.__name__ = name.replace("-", "_")
    trigger = trigger or app.service_bus_queue_trigger("message", "ServiceBusConnection", name, data_type="binary")
    output = app.queue_output("$return", "receipts", "AzureWebJobsStorage")
    FUNCTIONS[name] = trigger(output(app.once(name, identity=identity, **options)(charge)))


for in_doubt in IN_DOUBT:
    declare(in_doubt, in_doubt=in_doubt)
declare("skips-outputs", outputs="skip", in_doubt="repeat")
declare(
    "billing",
    app.service_bus_topic_trigger("message", "ServiceBusConnection", "sales", "billing", data_type="binary"),
    in_doubt="repeat",
)
declare(
    BY_BODY,
    identity=lambda message: json.loads(message.get_body())["sale"],
    fingerprint=lambda message: message.get_body(),
    in_doubt="stop_on_error",
)
app.get_functions()


@pytest.fixture(autouse=True)
async def _new_world(azurite, monkeypatch):
    monkeypatch.setenv("AzureWebJobsStorage", azurite)
    vars(world).update(fault="", output="receipt", charges=[], receipts=[])
    yield
    if app._runner:
        await asyncio.to_thread(app._runner.close)
        app._runner = None


def shifted_by(offset):
    """While this is active, the clock of every `once` function and of the commands' age check is off by `offset`."""
    real_once = Runtime.once

    def once(*arguments):
        keys = real_once(*arguments)
        clock = SimpleNamespace(
            now=lambda: datetime.now(UTC) + offset, monotonic=keys.clock.monotonic, sleep=keys.clock.sleep
        )
        return replace(keys, clock=clock)

    return patch.object(Runtime, "once", once)


class Sales(routes.Queue):
    """Delivers each message once, and dead-letters it if the function or its output fails."""

    async def process(self, message):
        with suppress(Crash, TimeoutError):
            output = await asyncio.to_thread(FUNCTIONS[self.name], message)
            if world.fault != "output" and output != REFUSED:
                world.receipts += [output] if output else []
                return None
        return "MaxDeliveryCountExceeded"

    async def fail(self, fault):
        """Let a sale fail so long ago that the claim of a crashed call has expired, and then remove the cause."""
        world.fault = fault
        with shifted_by(timedelta(minutes=-5)):
            await self.send({"sale": "s-7", "cents": 500}, "m-1")
        world.fault = ""

    async def advised(self, command):
        """Return the step that `status` advises for the items of this command."""
        groups = (await self.hotel.cli.json("status", code=1))["groups"]
        related = [other for group in groups for other in group["related"]]
        [step] = [group["next_step"] for group in (*groups, *related) if group["command"] == command]
        return step

    async def take(self, step):
        report = await self.hotel.cli.json(*with_reason(step["arguments"]))
        await self.drain()
        return report

    async def resubmit(self):
        """Take the step that both `status` and `show` advise for the dead letter. Return what the command says."""
        step = await self.advised("dead-letters")
        shown = await self.hotel.cli.json("dead-letters", "show", f"{self.name}:1")
        assert shown["next_step"]["arguments"] == step["arguments"]

        [result] = (await self.take(step))["results"]
        return result["detail"]

    async def free_key_and_resubmit(self):
        """Take the steps for a stopped key whose work was not done."""
        await self.take((await self.advised("effects"))["otherwise"])
        await self.take(await self.advised("parked"))

    async def is_healthy(self):
        return (await self.hotel.cli("status")).code == 0


@pytest.mark.parametrize("name", [*IN_DOUBT, BY_BODY])
async def test_a_crash_before_the_work_ends_with_the_work_done_once(hotel, name):
    sales = Sales(hotel, name)
    await sales.fail("crash")

    detail = await sales.resubmit()
    assert "Its function may have run" in detail
    assert ("the copy is parked" in detail) == (name != "repeat")

    if name != "repeat":
        assert world.charges == []
        await sales.free_key_and_resubmit()
    assert (world.charges, world.receipts) == ([500], ["receipt"])
    assert await sales.is_healthy()


@pytest.mark.parametrize("name", [*BY_ID, BY_BODY])
async def test_finished_work_whose_output_was_not_written_is_neither_repeated_nor_advised(hotel, name):
    sales = Sales(hotel, name)
    await sales.fail("output")

    detail = await sales.resubmit()
    assert "Its key is finished" in detail
    assert "by hand" not in detail
    assert ("no output is written" in detail) == (name == "skips-outputs")

    assert (world.charges, world.receipts) == ([500], [] if name == "skips-outputs" else ["receipt"])
    assert await sales.is_healthy()


async def test_a_refused_output_is_replaced_after_the_code_has_been_corrected(hotel):
    sales = Sales(hotel, "repeat")
    world.output = REFUSED
    await sales.fail("")
    world.output = "receipt"

    assert "effects resolve" in await sales.resubmit()
    assert world.receipts == []

    step = await sales.advised("dead-letters")
    await sales.take(step["otherwise"])
    await sales.take(step)
    assert world.receipts == ["receipt"]
    assert await sales.is_healthy()


async def stop_by_crash(sales, cents, *, minute):
    """Let a call crash, and then let a copy stop its key. The instance's clock shows that many minutes from now."""
    world.fault = "crash"
    with shifted_by(timedelta(minutes=-30)):
        await sales.send({"cents": cents}, f"m-{cents}")

    world.fault = ""
    await sales.hotel.cli.json("dead-letters", "resubmit", "--consumer", sales.name, *WHY)
    with shifted_by(timedelta(minutes=minute)):
        await sales.drain()


@pytest.fixture
def _listing_at_minute_20(monkeypatch):
    clock = Clock()
    clock.skipped = 20 * MINUTE
    clock.install(monkeypatch)


async def stopped_keys(hotel):
    return {item["message_id"]: item for item in (await hotel.cli.json("effects", "list", code=1))["items"]}


@pytest.mark.usefixtures("_listing_at_minute_20")
async def test_release_frees_the_crashed_keys_that_were_listed_with_it_and_no_others(hotel):
    paying, other = Sales(hotel, "stop_on_error"), Sales(hotel, "stop")
    world.fault = "timeout"
    with shifted_by(timedelta(minutes=-20)):
        await paying.send({"cents": 0}, "m-0")
    await hotel.cli.json("dead-letters", "discard", "stop_on_error:1", *WHY)
    await stop_by_crash(other, 1, minute=10)
    for cents in (2, 3, 4):
        await stop_by_crash(paying, cents, minute=10)
    await stop_by_crash(paying, 5, minute=20)

    listed = await stopped_keys(hotel)
    release = listed["m-2"]["next_step"]["otherwise"]["otherwise"]
    status = " ".join((await hotel.cli("status")).out.split())
    assert release["command"] in status
    assert f"stays stopped. {IRREVERSIBLE}" in status
    assert "stays stopped. The command covers only the oldest" not in status

    await hotel.cli.json("effects", "resolve", listed["m-4"]["name"], paying.name, "--done", "null", *WHY)
    await stop_by_crash(paying, 6, minute=19.5)  # This instance's clock is behind.
    assert (await paying.take(release))["count"] == 2
    assert set(await stopped_keys(hotel)) == {"m-0", "m-1", "m-5", "m-6"}
    assert (await hotel.cli(*with_reason(release["arguments"]))).code == 2

    await hotel.cli("parked", "resubmit", "--consumer", paying.name, *WHY)
    await paying.drain()
    assert sorted(world.charges) == [2, 3]


@pytest.mark.usefixtures("_listing_at_minute_20")
async def test_release_leaves_a_key_that_had_stopped_but_was_not_parked_and_so_not_listed(hotel):
    paying = Sales(hotel, "stop_on_error")
    with patch.object(Runtime, "park", AsyncMock()):
        await stop_by_crash(paying, 1, minute=-15)
    for cents in (2, 3):
        await stop_by_crash(paying, cents, minute=-10)
    release = (await stopped_keys(hotel))["m-2"]["next_step"]["otherwise"]["otherwise"]

    copy = TriggerMessage(body=b'{"cents": 1}', message_id="m-1", application_properties={}, user_properties={})
    await paying.process(copy)
    await paying.take(release)
    assert set(await stopped_keys(hotel)) == {"m-1"}


async def test_the_copy_of_a_stopped_key_waits_for_the_operator_and_then_runs_once(hotel):
    sales = Sales(hotel, "stop_on_error")
    await sales.fail("timeout")

    detail = await sales.resubmit()
    assert "Its key is stopped" in detail
    assert "by hand" not in detail
    assert world.charges == []

    await sales.free_key_and_resubmit()
    assert world.charges == [500]
    assert await sales.is_healthy()


@pytest.mark.parametrize(
    ("fault", "state", "charges"),
    [("crash", "may have run", []), ("output", "key is finished", [500]), ("timeout", "key is stopped", [])],
)
async def test_the_console_names_the_state_and_sends_the_copy(hotel, fault, state, charges):
    sales = Sales(hotel, "stop_on_error")
    await sales.fail(fault)

    services = Services.of(app, hotel.services.target)
    async with console_for(services) as console:
        preview = await console.post("/dead-letters/resubmit", name="stop_on_error:1")
        assert state in preview
        await console.confirm(preview)
    await services.close()

    assert hotel.counts(sales.name) == (1, 0)
    await sales.drain()
    assert world.charges == charges
    assert len((await hotel.cli("effects", "list", "--json")).json["items"]) == (0 if charges else 1)


async def test_beyond_the_retention_even_a_claimed_key_needs_the_option(hotel):
    sales = Sales(hotel, "repeat")
    await sales.fail("crash")
    resubmit = ("dead-letters", "resubmit", "repeat:1")

    with shifted_by(timedelta(days=28, minutes=-10)):
        await hotel.cli.json(*resubmit, "--dry-run")
    with shifted_by(timedelta(days=28, minutes=10)):
        assert (await hotel.cli.json(*resubmit, *WHY, code=1))["counts"] == {"skipped": 1}
        await sales.take((await sales.advised("dead-letters"))["otherwise"])
    assert world.charges == [500]


@pytest.mark.parametrize("fault", ["crash", "output", "timeout"])
async def test_a_used_key_is_not_given_up_for_an_edit(hotel, fault):
    sales = Sales(hotel, "stop_on_error")
    await sales.fail(fault)

    report = await hotel.cli.json("dead-letters", "resubmit", "--all", "--new-id", "other", *WHY, code=1)
    assert "Resubmit it without changing its key" in report["results"][0]["detail"]
    assert hotel.counts(sales.name) == (0, 1)


async def test_copies_that_keep_their_keys_are_sent_while_the_keys_cannot_be_read(hotel):
    sales = Sales(hotel, BY_BODY)
    world.fault = "output"
    for number in (1, 2):
        await sales.send({"sale": number, "cents": 500}, f"m-{number}")

    outage = ServiceUnavailable("The store is down.")
    with patch("shared.operations.failed_messages.once.keys.marker_of", side_effect=outage) as read:
        report = await hotel.cli.json("dead-letters", "resubmit", "--all", *WHY)
    assert ["cannot be read" in result["detail"] for result in report["results"]] == [True, True]
    assert read.call_count == 1


@pytest.mark.parametrize(("fault", "state"), [("output", "key is finished"), ("crash", "may have run"), ("", "")])
async def test_a_subscriptions_dead_letter_is_to_be_sent_again_unless_its_key_is_finished(hotel, fault, state):
    bus = hotel.services.service_bus()
    async with bus.get_topic_sender("sales") as sender, bus.get_subscription_receiver("sales", "billing") as receiver:
        await sender.send_messages(ServiceBusMessage('{"cents": 500}', message_id="m-1"))
        [received] = await receiver.receive_messages(1, 30)
        await receiver.dead_letter_message(received, "MaxDeliveryCountExceeded")

    sales = Sales(hotel, "billing")
    if fault:
        world.fault = fault
        await sales.process(routes.triggered(received))

    [result] = (await hotel.cli.json("dead-letters", "resubmit", "--all", *WHY, code=1))["results"]
    for advice in (result["detail"], (await sales.advised("dead-letters"))["advice"]):
        assert state in advice
        assert ("have it sent again" in advice) == (fault != "output")
        assert "by hand" not in advice


@pytest.mark.parametrize("fault", ["", "timeout"], ids=["finished", "stopped"])
async def test_a_mismatch_that_keeps_its_key_is_not_sent(hotel, fault):
    sales = Sales(hotel, BY_BODY)
    await sales.fail(fault)
    await sales.send({"sale": "s-7", "cents": 600}, "m-2")

    mismatches = ("--reason", "FingerprintMismatch")
    [result] = (await hotel.cli.json("parked", "resubmit", *mismatches, *WHY, code=1))["results"]
    assert "It would be parked" in result["detail"]
    assert hotel.counts(sales.name)[0] == 0
