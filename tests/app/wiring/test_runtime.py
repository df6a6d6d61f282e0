"""Tests how the consumers of an `IdempotentApp` process messages and use app settings."""

import asyncio
import gc
import gzip
import json
import weakref
import zlib
from contextlib import aclosing
from decimal import Decimal
from uuid import UUID
from xml.etree import ElementTree

import pytest
from google.protobuf.timestamp_pb2 import Timestamp
from pydantic import BaseModel

from local.cosmos import Cosmos
from local.service_bus import ServiceBus
from shared import Delivery, Duplicate, Effect, Holding, Processed, Reason, Stale, State, TransientFailure, Versions
from shared.app import Adapters, Connections, IdempotentApp, Runtime, openapi_document
from shared.app.wiring.host_errors import InvocationFailed, invoke
from shared.stores.memory import MemoryStore
from shared.telemetry.causes import CauseLog
from shared.testing import Harness

from ..bank import BODY, Balance, Deposit, deposit

BY_ACCOUNT = Versions("revision", entity="account_id")
MEMORY = Adapters(store=lambda container: MemoryStore(partition_property=container.partition_property))


def delivery(id="m1", **changes):
    return Delivery(source="q", message_id=id, body=json.dumps(BODY | changes).encode())


async def test_a_new_message_costs_one_request_and_only_used_settings_are_required(required_options, tmp_path):
    app = IdempotentApp(database="bank", connections=Connections(cosmos="Db"))

    @app.on_http("q", **required_options)
    async def keep(message: Deposit, work):
        work.create(Balance(amount=message.amount))

    (file := tmp_path / "topology.json").write_text(json.dumps(app.declarations.topology.to_json()))
    async with (
        Cosmos.serving(topology=file) as cosmos,
        aclosing(Runtime(app, {"Db": cosmos.connection_string}, check_all=True)) as runtime,
    ):
        assert await runtime.ailment() is None
        await runtime.consumers["q"].consumer.consume(delivery())
        cosmos.requests.clear()
        assert await runtime.consumers["q"].consumer.consume(delivery(account_id="b")) == Processed(None)
        assert [entry.operation for entry in cosmos.requests.entries()] == ["Batch"]


async def test_a_missing_app_setting_stops_consumers_but_not_maintenance(app, required_options, tmp_path):
    app.setting("Url")
    app.on_queue("q", **required_options, publishes=[app.topic("events")], effects=[Effect(name="charge")])(deposit)
    (file := tmp_path / "topology.json").write_text(json.dumps(app.declarations.topology.to_json()))
    async with Cosmos.serving(topology=file) as cosmos, ServiceBus.serving(file) as bus:
        settings = {"CosmosConnection": cosmos.connection_string, "ServiceBusConnection": bus.connection_string}
        async with aclosing(Runtime(app, settings, check_all=True)) as runtime:
            await runtime.sweep()
            await runtime.reconcile()
            consumer = runtime.consumers["q"].consumer
            with pytest.raises(TransientFailure, match="Url: Expected"):
                await consumer.store.read("a", "balance")
            settings["Url"] = "set"
            assert isinstance(await consumer.consume(delivery()), Processed)


async def test_an_unresolved_reference_stops_only_its_readers_and_consumers_with_effects(
    app, required_options, tmp_path, caplog
):
    mail_key = app.setting("MailKey", check=str.isalnum)
    app.on_queue("q", **required_options)(deposit)

    @app.on_queue("mails", **required_options)
    async def mail(message: Deposit, work):
        return mail_key.value

    @app.on_queue("charges", **required_options, effects=[Effect(name="charge")])
    async def charge(message: Deposit, work):
        return None

    (file := tmp_path / "topology.json").write_text(json.dumps(app.declarations.topology.to_json()))
    async with Cosmos.serving(topology=file) as cosmos, ServiceBus.serving(file) as bus:
        settings = {"CosmosConnection": cosmos.connection_string, "ServiceBusConnection": bus.connection_string}
        settings["MailKey"] = "@Microsoft.KeyVault(VaultName=v;SecretName=mail)"
        async with aclosing(Runtime(app, settings, check_all=True)) as runtime:
            assert isinstance(await runtime.consumers["q"].consumer.consume(delivery(), retry_budget=0), Processed)
            assert "MailKey holds an unresolved reference" in caplog.text
            for name in ("mails", "charges"):
                with pytest.raises(TransientFailure, match=r"MailKey: .* unresolved"):
                    await runtime.consumers[name].consumer.consume(delivery(), retry_budget=0)
            assert await runtime.ailment() == "SettingsError"
            settings["MailKey"] = "resolved"
            assert await runtime.consumers["charges"].consumer.consume(delivery()) == Processed(None)


@pytest.mark.parametrize("batch", [1, 5])
async def test_each_body_is_parsed_once_and_then_released(app, required_options, batch):
    parsed = []

    class Counted(Deposit):
        def model_post_init(self, context):
            parsed.append(weakref.ref(self))

    @app.on_event_hub("h", name="q", entity_id="account_id", versions=BY_ACCOUNT, **required_options)
    async def create(message: Counted, work):
        work.create({"id": message.account_id})

    consumer = Runtime(app, {}, MEMORY).consumers["q"].consumer
    for expected in (Processed, Duplicate):
        outcomes = await consumer.consume_all([delivery(account_id=f"a{n}") for n in range(batch)])
        assert [type(outcome) for outcome in outcomes] == [expected] * batch
    await asyncio.sleep(0)
    gc.collect()
    assert [message() for message in parsed] == [None] * 2 * batch


async def test_a_duplicate_is_released_although_its_parsed_message_is_its_delivery(app, required_options):
    @app.on_queue("q", **required_options | {"partition": "source"})
    async def take(message: Delivery, work): ...

    consumer = Runtime(app, {}, MEMORY).consumers["q"].consumer
    await consumer.consume(delivery())
    duplicate = delivery()
    assert isinstance(await consumer.consume(duplicate), Duplicate)

    released = weakref.ref(duplicate)
    del duplicate
    await asyncio.sleep(0)
    gc.collect()
    assert released() is None


async def test_a_handler_that_runs_again_gets_an_unmodified_message(app, required_options):
    @app.on_queue("q", **required_options)
    async def double(message: Deposit, work):
        message.amount *= 2
        return await deposit(message, work)

    harness = Harness(app)
    await asyncio.gather(*(harness.send("q", BODY, message_id=id) for id in ("m1", "m2", "m3")))
    assert (await harness.get("accounts", "a", "balance"))["amount"] == "0.60"


async def test_a_model_result_is_replayed_and_an_id_is_scoped_to_its_partition(app, required_options):
    app.on_queue("q", **required_options)(deposit)
    consume = Runtime(app, {}, MEMORY).consumers["q"].consumer.consume
    result = {"id": "balance", "amount": "0.10"}
    assert await consume(delivery()) == Processed(result)
    assert (await consume(delivery())).result == result
    assert (await consume(delivery(amount=1))).reason is Reason.FINGERPRINT_MISMATCH
    assert await consume(delivery(account_id="b")) == Processed(result)
    assert (await consume(delivery(account_id=None))).reason is Reason.MALFORMED


async def test_a_validation_error_in_a_custom_parser_is_malformed(app, required_options):
    app.on_queue("q", parse=lambda delivery: Deposit.model_validate_json(delivery.body), **required_options)(deposit)
    outcome = await Harness(app).send("q", {"account_id": "a"})
    assert (outcome.reason, outcome.description) == (Reason.MALFORMED, "amount: Field required")


@pytest.mark.parametrize(
    ("decode", "expected"),
    [
        (gzip.decompress, "gzip"),
        (zlib.decompress, "compressed data"),
        (ElementTree.fromstring, "XML"),
        (Timestamp.FromString, "protobuf"),
    ],
)
async def test_a_decoders_error_in_a_custom_parser_is_malformed(app, required_options, decode, expected):
    app.on_queue("q", parse=lambda delivery: decode(delivery.body), **required_options)(deposit)
    outcome = await Harness(app).send("q", {"account_id": "a"})
    assert (outcome.reason, outcome.description) == (Reason.MALFORMED, f"The body is not valid {expected}.")


class Account(BaseModel):
    id: UUID


class Nested(BaseModel):
    account: Account | None


@pytest.mark.parametrize("kind", [Nested, dict])
async def test_the_partition_can_come_from_a_nested_field(app, required_options, kind):
    @app.on_queue("q", **required_options | {"partition": "account.id"})
    async def where(message: kind, work):
        return work.origin.partition

    harness = Harness(app)
    assert await harness.send("q", {"account": {"id": UUID(int=7)}}) == Processed(str(UUID(int=7)))
    assert (await harness.send("q", {"account": None})).reason is Reason.NO_STABLE_KEY


async def test_versions_and_latest_state_drop_older_messages(app, required_options):
    app.on_queue("versioned", versions=BY_ACCOUNT, **required_options)(deposit)

    @app.on_queue("states", latest_state=True, **required_options)
    def state(message: Deposit) -> State:
        return State(Balance(id="state", amount=message.amount), message.revision)

    harness = Harness(app)
    bodies = [BODY | {"revision": n} for n in (2, 1)]
    assert [type(await harness.send("versioned", each)) for each in bodies] == [Processed, Stale]
    assert [type(await harness.send("states", each)) for each in bodies] == [Processed, Stale]
    assert (await harness.get("accounts", "a", "state"))["amount"] == "0.10"


async def test_each_runtime_has_its_own_settings_and_dependencies(app, required_options):
    closed = asyncio.Queue()
    url = app.setting("Url")
    client = app.dependency(lambda: url.value, close=closed.put)

    @app.on_queue("q", **required_options)
    async def call(message: Deposit, work):
        await asyncio.sleep(0)
        return client.value + client.value

    runtimes = [Runtime(app, {"Url": value}, MEMORY) for value in ("a", "b", "")]
    a, b, missing = await asyncio.gather(
        *(each.consumers["q"].consumer.consume(delivery(), retry_budget=0) for each in runtimes), return_exceptions=True
    )
    assert (a, b, type(missing)) == (Processed("aa"), Processed("bb"), TransientFailure)
    await runtimes[0].close()
    assert (closed.get_nowait(), closed.empty()) == ("a", True)
    with pytest.raises(LookupError, match="Harness"):
        _ = url.value


async def test_the_health_check_logs_its_cause_without_values(app, required_options, caplog):
    app.on_queue("q", **required_options)(deposit)
    app.setting("Limit", check=int, expected="a number")
    assert await Runtime(app, {"CosmosConnection": "hunter2", "Limit": "hunter2"}).ailment() == "SettingsError"
    for cause in ("CosmosConnection: Expected", "ServiceBusConnection: Expected", "Limit: Expected a number"):
        assert cause in caplog.text
    for absent in ("hunter2", "EventHubConnection", "AzureWebJobsStorage"):
        assert absent not in caplog.text


async def test_a_resource_shows_only_its_model_and_keeps_its_id(app, required_options):
    app.resource("balances/{id}", name="balance", container=required_options["container"], model=Balance, writable=True)
    harness = Harness(app)
    assert (await harness.request("PUT", "balances/a", Balance(id="b"))).status_code == 400
    assert (await harness.request("PUT", "balances/a", Balance(id="a", amount=Decimal("1.10")))).status_code == 201
    assert (await harness.request("GET", "balances/a")).json() == {"id": "a", "amount": "1.10"}


def test_openapi_promises_no_content_with_204(app, required_options):
    app.on_http("deposits", status=204, **required_options)(deposit)
    assert "content" not in openapi_document(app)["paths"]["/deposits"]["post"]["responses"]["204"]


def test_openapi_follows_the_declarations(app, required_options):
    app.on_http("accounts/{account_id:alpha}/deposits", methods=["put"], status=202, **required_options)(deposit)
    document = openapi_document(app)
    path = document["paths"]["/accounts/{account_id}/deposits"]
    assert [each["name"] for each in path["parameters"] + path["put"]["parameters"]] == [
        "account_id",
        "Idempotency-Key",
    ]
    for part, model in ((path["put"]["requestBody"], "Deposit"), (path["put"]["responses"]["202"], "Balance")):
        assert part["content"]["application/json"]["schema"] == {"$ref": f"#/components/schemas/{model}"}
        assert "amount" in document["components"]["schemas"][model]["properties"]


async def test_an_exception_that_is_its_own_cause_is_described_once():
    async def fail():
        error = KeyError()
        raise error from error

    with pytest.raises(InvocationFailed) as raised:
        await invoke(CauseLog("book"), fail)
    assert str(raised.value).count("KeyError") == 1


class Named(BaseModel):
    id: str


def keep_state(message: Named) -> State:
    return State(message, {"valid": 1}[message.id])


async def create_document(message: Named, work):
    work.create({"id": message.id, "version": {"valid": 1}[message.id]})


@pytest.mark.parametrize("handler", [create_document, keep_state])
async def test_a_put_that_keeps_failing_is_never_rejected_because_nothing_would_keep_it(handler):
    app = IdempotentApp(database="bank")
    accounts = app.container("accounts", partition_key="/account")
    options = {"holding": Holding(seconds=0, tries=2), "latest_state": handler is keep_state}
    app.on_queue("balances", container=accounts, partition="id", **options)(handler)
    app.resource("balances/{id}", name="balance", container=accounts, model=Named, writable=True, created_by="balances")
    consumer = Runtime(app, {}, MEMORY).resources["balance"].created_by.consumer

    def put(id):
        return consumer.consume(Delivery(source="balances", message_id=id, body=json.dumps({"id": id}).encode()))

    with pytest.raises(KeyError):
        await put("failing")
    assert isinstance(await put("valid"), Processed)
    with pytest.raises(KeyError):
        await put("failing")
