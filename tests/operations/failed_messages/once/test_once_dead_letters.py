"""The dead-letter queues of `once` functions, on a connection of their own and outside the app's topology."""

import asyncio
import json
import sys
from datetime import timedelta
from types import SimpleNamespace

import azure.functions as func
import pytest
from aiohttp.test_utils import TestClient, TestServer
from azure.data.tables.aio import TableServiceClient
from azure.functions.servicebus import ServiceBusMessage as Triggered
from azure.servicebus import ServiceBusMessage
from azure.servicebus.aio import ServiceBusClient

from local.service_bus import ServiceBus
from shared.app import IdempotentApp
from shared.app.once.messages import key_of
from shared.app.once.resubmitted import COPY_OF
from shared.console.server import site
from shared.operations.environment.services import Services
from shared.operations.environment.target import Target
from shared.transports.resubmission import CONSUMER, MESSAGE_ID
from tests.console.test_console import Operator
from tests.support.terminal import WHY, Terminal, with_reason

ONE_TRY = {"maxDeliveryCount": 1}
DETECTING = ONE_TRY | {"duplicateDetectionHistoryTimeWindow": "PT10M"}
TOPOLOGY = {
    "queues": {
        "visits": DETECTING,
        "ids": ONE_TRY,
        "strict": DETECTING,
        "old": ONE_TRY,
        "a": ONE_TRY,
        "b": ONE_TRY,
        "c": DETECTING,
    },
    "topics": {"news": {"subscriptions": {"mail": ONE_TRY}}},
}


def by_body(message):
    return json.loads(message.get_body())["id"]


def declare():
    app = IdempotentApp(strict=False)  # The commands must also serve a function whose id the host can replace.

    @app.service_bus_queue_trigger("message", "Bus", "%Visits%")
    @app.once("reminder", identity=by_body, in_doubt="repeat")
    def remind(message: func.ServiceBusMessage): ...

    @app.service_bus_queue_trigger("message", "Bus", "ids")
    @app.once("by-id", identity=lambda message: message.message_id, in_doubt="repeat")
    def by_id(message: func.ServiceBusMessage): ...

    @app.service_bus_queue_trigger("message", "Bus", "strict")
    @app.once("strictly", identity=lambda message: message.message_id, in_doubt="repeat")
    def strictly(message: func.ServiceBusMessage): ...

    @app.service_bus_queue_trigger("message", "Bus", "old")
    @app.once("brief", identity=by_body, retention=timedelta(microseconds=1), in_doubt="repeat")
    def brief(message: func.ServiceBusMessage): ...

    @app.service_bus_topic_trigger("message", "Bus", "news", "mail")
    @app.once("mail", identity=by_body, in_doubt="repeat")
    def mail(message: func.ServiceBusMessage): ...

    @app.once("helper", identity=str, fingerprint="content", in_doubt="repeat")
    def helper(id): ...

    @app.service_bus_queue_trigger("message", "Bus", "a")
    def first(message: func.ServiceBusMessage):
        helper(message.message_id)

    @app.service_bus_queue_trigger("message", "Bus", "b")
    def second(message: func.ServiceBusMessage):
        helper(message.message_id)

    @app.service_bus_queue_trigger("message", "Bus", "c")
    def third(message: func.ServiceBusMessage):
        helper(message.message_id)

    return app, strictly


@pytest.fixture
async def clinic(azurite, tmp_path, monkeypatch):
    (topology := tmp_path / "topology.json").write_text(json.dumps(TOPOLOGY))
    async with TableServiceClient.from_connection_string(azurite) as tables:
        async for table in tables.list_tables():
            await tables.delete_table(table.name)
    app, strictly = declare()
    app.get_functions()
    monkeypatch.setitem(sys.modules, "once_clinic", SimpleNamespace(app=app))
    async with (
        ServiceBus.serving(topology) as bus,
        ServiceBusClient.from_connection_string(bus.connection_string) as client,
    ):
        settings = {"AzureWebJobsStorage": azurite, "AzureWebJobsBus": bus.connection_string, "Visits": "visits"}
        for name, value in settings.items():
            monkeypatch.setenv(name, value)

        async def fail(name, subscription=None, id="m", properties=None):
            sender = client.get_topic_sender(name) if subscription else client.get_queue_sender(name)
            message = ServiceBusMessage(
                '{"id": "A3"}', message_id=id, reply_to="desk", application_properties=properties or {"n": 1}
            )
            async with sender:
                await sender.send_messages(message)
            async with (
                client.get_subscription_receiver(name, subscription)
                if subscription
                else client.get_queue_receiver(name)
            ) as receiver:
                await receiver.abandon_message(*await receiver.receive_messages(1, 30))

        async def queued(name):
            async with client.get_queue_receiver(name) as receiver:
                return await receiver.peek_messages(10, sequence_number=1)

        async def listed(*options):
            return [each["name"] for each in (await cli.json("dead-letters", "list", *options))["messages"]]

        cli = Terminal(tmp_path, settings, "once_clinic:app")
        yield SimpleNamespace(app=app, cli=cli, fail=fail, queued=queued, listed=listed, strictly=strictly)
        if app._runner:
            await asyncio.to_thread(app._runner.close)


async def test_a_message_is_found_by_every_name_and_status_leads_to_its_resubmission(clinic):
    await clinic.fail("visits")
    for name in ("reminder", "remind", "visits"):
        assert await clinic.listed("--consumer", name) == ["reminder:1"]
    [group] = (await clinic.cli.json("status", code=1))["groups"]
    assert (group["command"], group["owner"], group["count"]) == ("dead-letters", "reminder", 1)
    assert "crash" in group["next_step"]["advice"]
    await clinic.cli.json(*with_reason(group["next_step"]["arguments"]))
    [copy] = await clinic.queued("visits")
    properties = {b"n": 1, COPY_OF.encode(): f"{copy.message_id} m".encode()}
    assert (str(copy), copy.reply_to, copy.application_properties) == ('{"id": "A3"}', "desk", properties)
    assert await clinic.listed() == []


async def test_explain_finds_the_message_by_its_key_before_and_after_it_is_discarded(clinic):
    await clinic.fail("visits")
    assert [each["what"] for each in (await clinic.cli.json("explain", "A3"))["events"]] == ["dead-lettered"]
    await clinic.cli.json("dead-letters", "discard", "visits:1", *WHY)
    assert [each["what"] for each in (await clinic.cli.json("explain", "A3"))["events"]] == [
        "dead-lettered",
        "Discarded",
    ]


async def test_a_copy_keeps_an_id_that_may_be_its_key(clinic):
    for queue in ("ids", "a", "b"):
        await clinic.fail(queue)
    assert await clinic.listed("--consumer", "helper") == ["a:1", "b:1"]
    await clinic.cli.json("dead-letters", "resubmit", "--all", *WHY)
    for queue in ("ids", "a", "b"):
        assert [each.message_id for each in await clinic.queued(queue)] == ["m"]


@pytest.mark.parametrize(("id", "key"), [("resubmitted-" + "0" * 40, "m"), ("heir", "heir")])
async def test_a_forwarded_copy_is_listed_and_resubmitted_under_the_key_that_the_app_gives_it(clinic, id, key):
    properties = {MESSAGE_ID: "m", CONSUMER: "ledger"}
    received = Triggered(body=b"", message_id=id, application_properties=properties, user_properties=properties)
    in_app = key_of(clinic.app.declarations.once["by-id"].declaration, received)
    await clinic.fail("ids", id=id, properties=properties)
    assert (in_app.text, await clinic.listed("--message-id", in_app.digest)) == (key, ["by-id:1"])

    await clinic.cli.json("dead-letters", "resubmit", "by-id:1", *WHY)
    assert [copy.message_id for copy in await clinic.queued("ids")] == [key]


async def test_finished_work_is_not_sent_under_another_key(clinic):
    await clinic.fail("strict")
    await asyncio.to_thread(
        clinic.strictly, Triggered(body=b"", message_id="m", application_properties={}, user_properties={})
    )
    result = await clinic.cli.json("dead-letters", "resubmit", "strictly:1", "--new-id", "n", *WHY, code=1)
    assert "Its key is finished" in result["results"][0]["detail"]
    assert await clinic.queued("strict") == []


async def test_an_expired_key_and_a_subscription_are_skipped(clinic, tmp_path):
    await clinic.fail("old")
    await clinic.fail("news", "mail")
    await asyncio.sleep(1)  # A retention is rounded up to whole seconds.
    old, published = (await clinic.cli.json("dead-letters", "resubmit", "--all", *WHY, code=1))["results"]
    assert "--beyond-retention" in old["detail"]
    assert "every subscription" in published["detail"]
    assert await clinic.listed() == ["brief:1", "mail:1"]
    out = (await clinic.cli("dead-letters", "show", "news/mail:1", "--save-body", tmp_path / "body")).out
    assert "Saved the body" in out
    assert "--save-body" not in out


async def test_an_unknown_name_gets_no_empty_list(clinic):
    assert "reminder" in (await clinic.cli("dead-letters", "list", "--consumer", "remnder")).err
    assert "This app has none" in (await clinic.cli("dead-letters", "resubmit", "--all", "--to", "x", *WHY)).err


async def test_the_console_counts_the_message_and_previews_its_resubmission(clinic):
    await clinic.fail("visits")
    services, operator = Services.of(clinic.app, Target("the test", clinic.cli.settings)), Operator()
    try:
        async with TestClient(TestServer(site(services, operator.auth))) as client:
            await operator.sign_in(client)
            assert "<b>1</b> Dead-lettered" in await (await client.get("/")).text()
            assert "reminder:1" in await (await client.get("/dead-letters?consumer=remind")).text()
            preview = await operator.posts(client, "/dead-letters/resubmit", name="reminder:1")
            assert "would be resubmitted" in await preview.text()
    finally:
        await services.close()
