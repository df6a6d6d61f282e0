"""What an operator sees of `once` functions, and how stopped keys and parked messages are handled."""

import asyncio
import base64
import json
import os
import re
import sys
from contextlib import aclosing, nullcontext, suppress
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from uuid import uuid4

import azure.functions as func
import pytest
from azure.data.tables.aio import TableClient, TableServiceClient
from azure.functions.blob import InputStream
from azure.functions.servicebus import ServiceBusMessage
from azure.servicebus.aio import ServiceBusClient
from azure.storage.blob.aio import ContainerClient
from azure.storage.queue.aio import QueueClient
from pydantic import BaseModel

from local.cosmos.service import Cosmos
from local.service_bus import ServiceBus
from shared.app import IdempotentApp, Runtime
from shared.app.once.messages import to_park
from shared.app.once.resubmitted import COPY_OF
from shared.app.wiring.purging import purge_copies
from shared.idempotency import Claims, Reason, Rejection
from shared.operations.environment.services import Services
from shared.operations.environment.sources import Kind, Source, connected
from shared.operations.environment.storage_queues import queue_client
from shared.operations.environment.target import Target
from shared.parking.rows import MAX_BODY_BYTES
from shared.parking.storage_account import API_VERSION, CONTAINER, TABLE
from tests.support.http_requests import upload
from tests.support.terminal import WHY, Terminal, choices, with_reason

TOPOLOGY = {
    "database": "shop",
    "queues": {"refunds": {}},
    "topics": {"news": {"subscriptions": {"notify": {}, "billing": {}, "shipping": {}}}},
    "containers": {"keys": {"partitionKeyPath": "/owner"}},
}


ID_FIELD = "id"


class Crash(BaseException):
    pass


class Order(BaseModel):
    number: int


def invoice_id(message):
    return json.loads(message.get_body())[ID_FIELD]


def declare(runs):
    app = IdempotentApp(database="shop")

    def work(body):
        runs.append(body)
        if body.get("crash") and runs.count(body) == 1:
            raise Crash
        if body.get("fail") and runs.count(body) == 1:
            raise TimeoutError

    @app.queue_trigger("message", "%InvoiceQueue%", "Mail")
    @app.once("mail", identity=invoice_id, in_doubt="stop")
    def mail(message: func.QueueMessage):
        work(message.get_json())

    @app.service_bus_queue_trigger("message", "Bus", "refunds")
    @app.once("refund", identity=invoice_id, in_doubt="stop", container=app.container("keys", partition_key="/owner"))
    def refund(message: func.ServiceBusMessage):
        work(json.loads(message.get_body()))

    @app.once("item", identity=lambda item: item["id"], fingerprint="content", in_doubt="stop")
    def ship(item):
        work(item)
        return "first"

    @app.queue_trigger("message", "%InvoiceQueue%", "Mail")
    @app.blob_output("$return", "receipts/a", "Mail")
    @app.once("pay", identity=invoice_id, in_doubt="stop_on_error", outputs="repeat")
    def pay(message: func.QueueMessage):
        work(message.get_json())
        return bytes(300_000)

    @app.blob_trigger("blob", "scans/{name}", "Mail")
    @app.once("upload", identity=lambda blob: blob.name, in_doubt="repeat")
    def upload(blob: func.InputStream): ...

    @app.service_bus_topic_trigger("message", "Bus", "news", "notify")
    @app.once("notify", identity=invoice_id, in_doubt="repeat")
    def notify(message: func.ServiceBusMessage): ...

    def work_on_order(task, message):
        order = Order.model_validate_json(message.get_body())
        work({"task": task, "order": order.number, "fail": task == "charge"})

    @app.service_bus_topic_trigger("message", "Bus", "news", "billing", data_type="binary")
    @app.once("charge", identity=lambda message: message.message_id, in_doubt="stop_on_error")
    def charge(message: func.ServiceBusMessage):
        work_on_order("charge", message)

    @app.once(
        "charge-item", identity=lambda message: message.message_id, fingerprint="content", in_doubt="stop_on_error"
    )
    def charge_item(message):
        work_on_order("charge", message)

    @app.service_bus_topic_trigger("message", "Bus", "news", "shipping", data_type="binary")
    @app.once("dispatch", identity=lambda message: message.message_id, in_doubt="repeat")
    def dispatch(message: func.ServiceBusMessage):
        work_on_order("dispatch", message)

    def save_photo(req):
        return func.HttpResponse(uuid4().hex, status_code=201)

    by_content = {"identity": lambda _: "k", "fingerprint": func.HttpRequest.get_body, "in_doubt": "repeat"}
    keys = app.container("keys", partition_key="/owner")
    photos = {
        "photo-in-table": app.once("photo-in-table", **by_content)(save_photo),
        "photo-in-cosmos": app.once("photo-in-cosmos", container=keys, **by_content)(save_photo),
    }

    subscribers = {"charge": charge, "charge-item": charge_item, "dispatch": dispatch}
    return app, {"mail": mail, "refund": refund, "item": ship, "pay": pay, **subscribers, **photos}


@pytest.fixture
async def shop(azurite, tmp_path, monkeypatch):
    (topology := tmp_path / "topology.json").write_text(json.dumps(TOPOLOGY))
    async with TableServiceClient.from_connection_string(azurite) as tables:
        async for table in tables.list_tables():
            await tables.delete_table(table.name)
    runs, once = [], Runtime.once
    app, functions = declare(runs)
    app.get_functions()
    monkeypatch.setitem(sys.modules, "once_shop", SimpleNamespace(app=app))
    claims = Claims(lease=timedelta(seconds=0.2), skew=timedelta())
    monkeypatch.setattr(Runtime, "once", lambda *args: replace(once(*args), claims=claims))

    async def deliver(name, **body):
        text, fields = json.dumps(body).encode(), {"application_properties": {"region": "eu"}, "user_properties": {}}
        message = {
            "mail": func.QueueMessage(id=str(uuid4()), body=text),
            "pay": func.QueueMessage(id="redelivered", body=text),
            "refund": ServiceBusMessage(body=text, message_id="m", subject="Refund", **fields),
            "item": body,
        }[name]
        try:
            with suppress(Rejection) if name == "item" else nullcontext():  # A parked helper raises.
                return await asyncio.to_thread(functions[name], message)
        except Crash:
            return "crashed"

    async with (
        ServiceBus.serving(topology) as bus,
        Cosmos.serving(topology=topology) as cosmos,
        QueueClient.from_connection_string(azurite, uuid4().hex, api_version=API_VERSION) as queue,
    ):
        await queue.create_queue()
        settings = {"AzureWebJobsStorage": azurite, "CosmosConnection": cosmos.connection_string}
        settings |= {"AzureWebJobsMail": azurite, "InvoiceQueue": queue.queue_name, "Bus": bus.connection_string}
        for name, value in settings.items():
            monkeypatch.setenv(name, value)

        async def queued(name):
            if name == "mail":
                return [json.loads(base64.b64decode(each.content)) for each in await queue.peek_messages(32)]
            async with ServiceBusClient.from_connection_string(bus.connection_string) as client:
                messages = await client.get_queue_receiver("refunds").peek_messages(32)
            for message in messages:
                del message.application_properties[COPY_OF.encode()]
                assert (message.subject, message.application_properties) == ("Refund", {b"region": b"eu"})
            return [json.loads(str(each)) for each in messages]

        yield SimpleNamespace(
            cli=Terminal(tmp_path, settings, "once_shop:app"),
            app=app,
            functions=functions,
            runs=runs,
            deliver=deliver,
            queued=queued,
        )
        if app._runner:
            await asyncio.to_thread(app._runner.close)


async def stop(shop, name):
    """Crash the function and deliver its message again. Return the stopped key and the parked message."""
    assert await shop.deliver(name, id="a", crash=True) == "crashed"
    assert await shop.deliver(name, id="a", crash=True) is None
    [key] = (await shop.cli.json("status", code=1))["groups"]
    [parked] = key["related"]
    assert (key["owner"], key["reason"], parked["reason"], len(shop.runs)) == (name, "in-doubt call", "Uncertain", 1)
    [item] = (await shop.cli.json("effects", "list", code=1))["items"]
    assert f"effects resolve {item['name']} {name} --done RESULT" in json.dumps(key["next_step"])
    return item["name"], parked


async def test_the_purge_keeps_the_message_and_the_original_of_a_stopped_key(shop):
    key, _ = await stop(shop, "pay")
    [parked] = (await shop.cli.json("parked", "list"))["messages"]
    await shop.cli.json("parked", "discard", parked["name"], *WHY)

    async def purge():
        async with aclosing(Runtime(shop.app, shop.cli.settings)) as runtime:
            await purge_copies(runtime, datetime.now(UTC) + timedelta(days=500))
        commands = ("parked", "show", parked["name"], "--body"), ("audit", "show", parked["name"])
        return [(await shop.cli(*command)).code for command in commands]

    assert await purge() == [0, 0]
    assert len((await shop.cli.json("effects", "list", code=1))["items"]) == 1

    await shop.cli.json("effects", "resolve", key, "pay", "--done", "null", *WHY)
    assert await purge() == [2, 2]


async def test_every_stopped_key_is_listed_however_many_there_are(shop, monkeypatch):
    monkeypatch.setattr("shared.operations.failed_messages.once.keys._READS_AT_ONCE", 2)
    monkeypatch.setattr("shared.operations.status.report.MAX_EXAMINED", 2)
    for id in "abc":
        await shop.deliver("pay", id=id, crash=True)
        await shop.deliver("pay", id=id, crash=True)
    *oldest, newest = [item["name"] for item in (await shop.cli.json("effects", "list", code=1))["items"]]
    await shop.cli.json("effects", "resolve", *oldest, "pay", "--not-done", *WHY)

    [key, _] = (await shop.cli.json("status", code=1))["groups"]
    assert (len(oldest), key["next_step"]["arguments"][2]) == (2, newest)


@pytest.mark.parametrize("is_erased", [False, True])
async def test_a_stopped_key_stays_listed_after_a_discard_unless_its_message_is_erased(shop, azurite, is_erased):
    with pytest.raises(TimeoutError):
        await shop.deliver("pay", id="a", fail=True, receipt="x" * MAX_BODY_BYTES)
    await shop.cli.json("parked", "discard", "--consumer", "pay", *WHY)

    if is_erased:
        async with (
            TableClient.from_connection_string(azurite, TABLE) as table,
            ContainerClient.from_connection_string(azurite, CONTAINER, api_version=API_VERSION) as blobs,
        ):
            [row] = [row async for row in table.list_entities()]
            await blobs.delete_blob(row["BodyBlob"])
    else:
        assert len((await shop.cli.json("effects", "list", code=1))["items"]) == 1
        [key] = (await shop.cli.json("status", code=1))["groups"]
        assert key["reason"] == "in-doubt call"
        await shop.cli.json(*with_reason(key["next_step"]["otherwise"]["arguments"]))

    assert (await shop.cli.json("effects", "list"))["items"] == []
    assert (await shop.cli.json("status"))["groups"] == []


async def test_the_commands_work_before_the_table_exists(shop):
    assert (await shop.cli("status")).code == 0
    assert "No record found" in (await shop.cli("explain", "a")).out
    assert "table OnceKeys is accessible" in (doctor := await shop.cli("doctor")).out
    assert doctor.code == 0, doctor


@pytest.mark.parametrize("name", ["mail", "refund", "item"])
async def test_explain_finds_a_finished_key(shop, name):
    await shop.deliver(name, id="a")
    [event] = (await shop.cli.json("explain", "a"))["events"]
    assert (event["who"], event["what"]) == (name, "processed")
    assert (await shop.cli("status")).code == 0


@pytest.mark.parametrize("name", ["mail", "refund"])
async def test_work_that_was_not_done_is_resubmitted_and_runs(shop, name):
    key, _ = await stop(shop, name)
    resubmit = ("parked", "resubmit", "--consumer", name, *WHY)
    assert "Its key is stopped" in (await shop.cli(*resubmit)).out
    assert await shop.queued(name) == []

    assert (await shop.cli("effects", "resolve", key, name, "--not-done", *WHY)).code == 0
    assert (await shop.cli(*resubmit)).code == 0
    [body] = await shop.queued(name)
    await shop.deliver(name, **body)
    assert shop.runs == [{"id": "a", "crash": True}] * 2
    assert (await shop.cli("status")).code == 0
    history = {each["what"] for each in (await shop.cli.json("explain", "a"))["events"]}
    assert history >= {"parked", "resolve", "Resubmitted", "processed"}


@pytest.mark.parametrize("name", ["photo-in-table", "photo-in-cosmos"])
async def test_a_stored_key_recognises_a_retried_upload(shop, name):
    save = shop.functions[name]
    first, retry, other = [
        await asyncio.to_thread(save, request)
        for request in (upload(b"cat", "first"), upload(b"cat", "second"), upload(b"dog", "third"))
    ]
    assert (retry.status_code, retry.get_body()) == (201, first.get_body())
    assert other.status_code == 422


async def test_work_that_was_done_gives_its_result_to_every_copy(shop):
    key, parked = await stop(shop, "item")
    assert "already" not in json.dumps(parked["next_step"])
    assert (await shop.cli("effects", "resolve", key, "item", "--done", '"by hand"', *WHY)).code == 0
    assert "already processed" in (await shop.cli("parked", "resubmit", "--consumer", "item", *WHY)).out
    assert (await shop.deliver("item", id="a", crash=True), len(shop.runs)) == ("by hand", 1)
    assert (await shop.cli("status")).code == 0


async def test_a_failed_payment_is_listed_at_once_and_its_redelivery_is_not_listed_twice(shop):
    with pytest.raises(TimeoutError):
        await shop.deliver("pay", id="a", fail=True)
    for _ in range(2):
        [key] = (await shop.cli.json("status", code=1))["groups"]
        assert (key["reason"], [each["count"] for each in key["related"]]) == ("in-doubt call", [1])
        assert "TimeoutError" in key["description"]
        await shop.deliver("pay", id="a", fail=True)
    assert len(shop.runs) == 1


@pytest.mark.parametrize("name", ["mail", "refund"])
async def test_a_finished_key_is_freed_only_as_a_correction(shop, name):
    await shop.deliver(name, id="a")
    key = re.search(r"key ([0-9a-f]{40})", json.dumps(await shop.cli.json("explain", "a")))[1]
    resolve = ("effects", "resolve", key, name, *WHY)
    for options in (["--not-done"], ["--done", "null", "--correct"]):
        assert "`--not-done --correct`" in (await shop.cli(*resolve, *options)).err
    assert (await shop.cli(*resolve, "--not-done", "--correct", "--dry-run")).code == 0
    await shop.deliver(name, id="a")
    assert len(shop.runs) == 1

    assert "Otherwise send it again. On a topic or hub" in (await shop.cli(*resolve, "--not-done", "--correct")).out
    await shop.deliver(name, id="a")
    assert len(shop.runs) == 2
    assert "correct" in {each["what"] for each in (await shop.cli.json("explain", "a"))["events"]}


async def test_a_copy_that_lacks_its_output_is_resubmitted_only_after_its_key_is_freed(shop):
    for _ in range(2):
        await shop.deliver("pay", id="a")
    resubmit = ("parked", "resubmit", "--consumer", "pay", *WHY)
    await shop.cli(*resubmit)
    assert await shop.queued("mail") == []

    key = re.search(r"effects resolve (\w+) pay --not-done --correct", (await shop.cli("status")).out)[1]
    assert (await shop.cli("effects", "resolve", key, "pay", "--not-done", "--correct", *WHY)).code == 0
    assert (await shop.cli(*resubmit)).code == 0
    assert await shop.queued("mail") == [{"id": "a"}]


async def test_two_equal_messages_without_an_id_are_both_kept_and_can_be_corrected(shop, tmp_path):
    for _ in range(2):
        await shop.deliver("mail", cents=5)
    [group] = (await shop.cli.json("status", code=1))["groups"]
    assert (group["reason"], group["count"]) == ("NoStableKey", 2)
    name = (await shop.cli.json("parked", "list"))["messages"][0]["name"]
    (file := tmp_path / "body.json").write_text('{"id": "a"}')
    assert (await shop.cli("parked", "resubmit", name, "--body", file, *WHY)).code == 0
    assert await shop.queued("mail") == [{"id": "a"}]


async def test_a_message_without_an_id_is_dropped_with_the_last_printed_command(shop):
    await shop.deliver("mail", cents=5)
    [group] = (await shop.cli.json("status", code=1))["groups"]

    await shop.cli.json(*with_reason(choices(group["next_step"])[-1]["arguments"]))

    assert ((await shop.cli.json("parked", "list"))["messages"], await shop.queued("mail")) == ([], [])


async def test_an_item_of_a_batch_stays_parked_until_it_is_discarded(shop):
    await shop.deliver("item", cents=5)
    assert "send it as its producer does" in (await shop.cli("parked", "resubmit", "--consumer", "item", *WHY)).out
    assert "parked discard" in (await shop.cli("status")).out


@pytest.mark.parametrize(
    ("name", "argument", "is_saved"),
    [
        ("item", None, False),
        ("item", "order-17", False),
        ("item", 17, False),
        ("item", "[draft] 17", False),
        ("item", {"cents": 5}, True),
        ("item", func.HttpRequest("POST", "/", body=b"{}"), False),
        ("item", func.EventHubEvent(body=b"a,b", enqueued_time=datetime(2026, 1, 1, tzinfo=UTC)), True),
        ("upload", InputStream(data=b"content", name="scans/a"), False),
        (
            "notify",
            ServiceBusMessage(body=b"text", message_id="m", application_properties={}, user_properties={}),
            True,
        ),
    ],
)
async def test_only_a_body_that_was_saved_is_to_be_sent_again(shop, name, argument, is_saved):
    """The advice depends only on the columns that every release has written."""
    row = to_park(name, None, argument)(reason=Reason.NO_STABLE_KEY, description="It has no id.")
    runtime = Runtime(shop.app.declarations, os.environ)
    await runtime.parking.park(row)
    await runtime.close()
    [parked] = (await shop.cli.json("parked", "list"))["messages"]
    for command in (["status"], ["parked", "show", parked["name"]], ["parked", "resubmit", parked["name"], *WHY]):
        advice = " ".join((await shop.cli(*command)).out.split())
        assert ("send it as its producer does" in advice) == is_saved
        assert ("may not have been saved" in advice) != is_saved
        assert is_saved or "--save-body" not in advice
        assert "every other reader then repeats its work" in advice


@pytest.mark.parametrize("billing", ["charge", "charge-item"], ids=["subscription", "helper of a batch"])
async def test_the_advice_for_a_topics_message_does_not_repeat_the_other_readers_work(shop, tmp_path, billing):
    async def publish(body, id):
        message = ServiceBusMessage(body=body, message_id=id, application_properties={}, user_properties={})
        for subscriber in ("dispatch", billing):
            await asyncio.to_thread(shop.functions[subscriber], message)

    async def next_step():
        [group] = (await shop.cli.json("status", code=1))["groups"]
        return group["next_step"]

    with pytest.raises(TimeoutError):
        await publish(Order(number=7).model_dump_json().encode(), "order-7")
    not_done = (await next_step())["otherwise"]
    await shop.cli.json(*with_reason(not_done["arguments"]))

    step = await next_step()
    file = tmp_path / "body.json"
    shown = await shop.cli.json(*(file if word == "FILE" else word for word in step["arguments"]))
    await publish(file.read_bytes(), shown["message_id"] if "same message id" in step["advice"] else "another-id")
    await shop.cli.json(*with_reason(step["otherwise"]["arguments"]))

    assert [run["task"] for run in shop.runs] == ["dispatch", "charge", "charge"]  # The first charge has failed.
    assert (await shop.cli.json("status"))["groups"] == []


@pytest.mark.parametrize("name", ["mail", "refund"])
async def test_messages_whose_id_the_code_now_finds_are_resubmitted_together(shop, name, monkeypatch):
    for number in (1, 2):
        await shop.deliver(name, number=number)
    monkeypatch.setattr(f"{__name__}.ID_FIELD", "number")
    [group] = (await shop.cli.json("status", code=1))["groups"]
    await shop.cli.json(*with_reason(group["next_step"]["arguments"]))
    assert sorted(each["number"] for each in await shop.queued(name)) == [1, 2]


async def test_payments_that_need_different_steps_are_different_groups(shop):
    for id in "abcd":
        with pytest.raises(TimeoutError):
            await shop.deliver("pay", id=id, fail=True)
    [stopped] = (await shop.cli.json("status", code=1))["groups"]
    keys = stopped["next_step"]["otherwise"]["arguments"][2:6]
    await shop.cli.json("effects", "resolve", *keys[:2], "pay", "--not-done", *WHY)
    await shop.cli.json("effects", "resolve", keys[2], "pay", "--done", "null", *WHY)

    stopped, free, done = (await shop.cli.json("status", code=1))["groups"]
    assert [each["count"] for each in (stopped, free, done)] == [1, 2, 1]
    await shop.cli.json(*with_reason(free["next_step"]["arguments"]))
    assert sorted(each["id"] for each in await shop.queued("mail")) == ["a", "b"]


async def test_a_key_is_resolved_by_its_identity_and_its_functions_name(shop):
    key, _ = await stop(shop, "item")
    assert (await shop.cli.json("effects", "resolve", "a", "ship", "--not-done", *WHY))["name"] == key


async def test_a_triggers_connection_may_name_only_the_queue_endpoint():
    services = Services.of(declare([])[0], Target("the test", {"Mail__queueServiceUri": "https://127.0.0.1/account"}))
    source = Source("mail", Kind.STORAGE_QUEUE, connection="Mail")
    async with connected(services, source) as broker, queue_client(broker, "Invoices") as client:
        assert client.url == "https://127.0.0.1/account/invoices"
    await services.close()


async def test_several_keys_are_recorded_as_done_without_a_result_but_never_corrected_together(shop):
    for id in "ab":
        await shop.deliver("mail", id=id, crash=True)
        await shop.deliver("mail", id=id, crash=True)
    resolve = ("effects", "resolve", "a", "b", "mail", *WHY, "--done")
    for refused in (["null", "--correct"], ['"receipt"']):
        assert "--done takes one name" in (await shop.cli.json(*resolve, *refused, code=2))["error"]

    assert (await shop.cli.json(*resolve, "null"))["count"] == 2
    for id in "ab":
        await shop.deliver("mail", id=id, crash=True)
    assert len(shop.runs) == 2
