"""Tests that decorators register the right Azure functions, and that misuse raises a helpful error at import."""

from datetime import timedelta
from unittest.mock import patch
from uuid import UUID, uuid4

import azure.functions as func
import pytest
from pydantic import BaseModel, Field

from shared import AfterRejection, Effect, Occurrence, State
from shared.app import Connections, DeclarationError, IdempotentApp, IdempotentBlueprint, Service, declarations_of
from shared.app.topology.model import Topology
from shared.app.wiring.consumers import ConsumerFactory
from shared.operations.errors import InvalidRequest
from shared.operations.project.topology_file import mistakes_in
from shared.testing import Harness

from ..bank import Deposit, deposit, triggers


class Generated(BaseModel):
    account_id: UUID = Field(default_factory=uuid4)


def state(message: Deposit) -> State: ...
async def no_work(message: Deposit): ...
async def untyped(message, work): ...
async def undefined(message: "Missing", work): ...  # noqa: F821
async def postponed(message: "Deposit", work: "Missing") -> "Missing": ...  # noqa: F821
async def sdk_type(message: func.ServiceBusMessage, work): ...
async def text(message: str, work): ...
async def generated(message: Generated, work): ...
async def tick(message: Occurrence, work): ...


@pytest.mark.parametrize(
    ("handler", "options", "fix"),
    [
        (state, {}, r"state: .* Define it as `def handler\(message, work\)`"),
        (no_work, {}, r"handler\(message, work\)"),
        (untyped, {}, "Annotate the first parameter"),
        (undefined, {}, "Define or import Missing at module level"),
        (sdk_type, {}, "or pass parse="),
        (text, {}, "str has no field 'account_id'. Use a model"),
        (generated, {}, "Make it required"),
        (deposit, {"partition": "accountId"}, "no field 'accountId'. Use one of: account_id, amount"),
        (deposit, {"partition": "/account_id"}, "Remove the leading slash"),
        (deposit, {"partition": None}, "Pass partition="),
        (deposit, {"partition": deposit}, "without `async`"),
        (deposit, {"versions": "version"}, "no field 'version'"),
        (deposit, {"entity_id": "revision"}, "must be a string"),
        (deposit, {"container": "accounts"}, "container=app.container"),
        (deposit, {"publish": []}, "Use one of: publishes"),
        (deposit, {"connection": "Bus"}, r"connections=Connections\(service_bus="),
        (deposit, {"publishes": ["events"]}, "app.topic"),
        (deposit, {"effects": Effect(name="e")}, "Pass a list"),
        (deposit, {"effects": [Effect(name="e")], "entity_id": "account_id"}, "Remove one"),
        (deposit, {"function_name": "_a b"}, "Pass function_name="),
        (deposit, {"retention": timedelta(days=1)}, "Raise retention="),
        (deposit, {"after_rejection": AfterRejection.GO_ON}, "Pass sessions=True"),
        (deposit, {"latest_state": True}, "-> State"),
        (state, {"latest_state": True, "versions": "revision"}, "Remove versions"),
    ],
)
def test_a_wrong_declaration_fails_at_the_decorator(app, required_options, handler, options, fix):
    with pytest.raises(DeclarationError, match=fix):
        app.on_queue("deposits", **required_options | options)(handler)
    assert not app.declarations.consumers


@pytest.mark.parametrize(
    ("mistake", "fix"),
    [
        (
            lambda app, required_options: app.on_queue("deposits", **required_options)(postponed),
            "its own consumer group, subscription or queue",
        ),
        (
            lambda app, required_options: app.on_queue("other", name="deposits", **required_options)(postponed),
            "another name=",
        ),
        (
            lambda app, required_options: app.on_queue("Deposits", name="x", **required_options)(postponed),
            "its own queue",
        ),
        (lambda app, required_options: app.on_queue("other", **required_options)(deposit), "pass function_name="),
        (lambda app, required_options: app.on_queue("a b", **required_options)(postponed), "queues.a b: .*letters"),
        (
            lambda app, required_options: app.on_queue(app.topic("t"), **required_options)(postponed),
            "decorator for the topic",
        ),
        (lambda app, required_options: app.on_queue(postponed), "Call the decorator with its source"),
        (lambda app, required_options: app.on_http("/a", **required_options)(postponed), "without a leading slash"),
        (lambda app, required_options: app.on_timer("0 0 * * * *", **required_options)(tick), "Pass name="),
        (lambda app, required_options: app.on_timer("hourly", name="t", **required_options)(tick), "NCRONTAB"),
        (lambda app, required_options: app.container("accounts", partition_key="/other"), "Declare it once"),
        (lambda app, required_options: app.topic("deposits"), "cannot share a name"),
        (lambda app, required_options: app.register_functions(IdempotentBlueprint(database="other")), "database="),
        (lambda app, required_options: IdempotentApp().container("c", partition_key="/p"), "Pass database="),
        (lambda app, required_options: (app.get_functions(), app.health()), "already started"),
    ],
)
def test_conflicts_and_invalid_sources_fail(app, required_options, mistake, fix):
    app.on_queue("deposits", **required_options)(deposit)
    with pytest.raises(DeclarationError, match=fix):
        mistake(app, required_options)


def test_a_decorator_builds_only_its_own_consumer(app, required_options):
    with patch.object(ConsumerFactory, "consumer", autospec=True, side_effect=ConsumerFactory.consumer) as build:
        for name in "abc":
            app.on_queue(name, function_name=name, **required_options)(deposit)
        app.health()
    assert [call.args[1].name for call in build.call_args_list] == ["a", "b", "c"]


def test_a_wrong_consumer_of_a_blueprint_fails_when_it_is_registered(app):
    blueprint = IdempotentBlueprint()
    accounts = blueprint.container("accounts", partition_key="/accountId")
    blueprint.on_queue("deposits", container=accounts, partition="account_id", retention=timedelta(days=1))(deposit)
    with pytest.raises(DeclarationError, match="Raise retention="):
        app.register_functions(blueprint)


@pytest.mark.parametrize("start", [IdempotentApp.get_functions, Harness], ids=["indexed", "in a harness"])
def test_a_mistake_that_a_later_declaration_causes_in_a_consumer_fails_at_the_start(app, required_options, start):
    app.on_queue("deposits", retention=timedelta(days=28), **required_options)(deposit)
    long_lived = Topology.from_json({"queues": {"deposits": {"defaultMessageTimeToLive": "P90D"}}})
    app.register_functions(IdempotentBlueprint(topology=long_lived))
    with pytest.raises(DeclarationError, match="Raise retention="):
        start(app)


def test_the_topology_command_also_finds_a_mistake_that_a_later_declaration_causes(app, required_options, tmp_path):
    app.on_queue("deposits", retention=timedelta(days=28), **required_options)(deposit)
    file = tmp_path / "topology.json"
    file.write_text('{"queues": {"deposits": {"defaultMessageTimeToLive": "P90D"}}}')
    app.register_functions(IdempotentBlueprint(topology=file))
    with pytest.raises(InvalidRequest, match="Raise retention="):
        mistakes_in(app, tmp_path)


@pytest.mark.parametrize("registry", [IdempotentApp, IdempotentBlueprint])
@pytest.mark.parametrize("order", [list, reversed], ids=["above", "below"])
@pytest.mark.parametrize(
    "sdk_decorator",
    [
        lambda app: app.function_name("other"),
        lambda app: app.retry(strategy="fixed_delay", max_retry_count="3", delay_interval="00:00:01"),
        lambda app: app.queue_output(arg_name="out", queue_name="out", connection="Storage"),
    ],
)
def test_a_decorator_of_the_sdk_on_a_handler_is_refused(required_options, registry, order, sdk_decorator):
    app = registry(database="bank")
    inner, outer = order([app.on_queue("deposits", **required_options), sdk_decorator(app)])
    with pytest.raises(DeclarationError, match=r"Instead of @app\.function_name, pass function_name="):
        outer(inner(deposit))


def test_names_come_from_the_source_and_handlers_are_returned_unchanged(app, required_options):
    """The default consumer names must never change, because they are part of the stored deduplication keys."""
    assert app.on_queue("q", **required_options)(postponed) is postponed
    app.on_subscription("t", "s", function_name="a", **required_options)(deposit)
    app.on_event_hub("h", function_name="b", **required_options)(deposit)
    app.on_event_hub("h", consumer_group="g", function_name="c", **required_options)(deposit)
    app.on_http("r/{id}", function_name="d", **required_options)(deposit)
    assert list(app.declarations.consumers) == ["q", "t/s", "h/$Default", "h/g", "r/{id}"]
    assert triggers(app)["c"]["consumerGroup"] == "g"
    assert set(triggers(app)) == {"postponed", *"abcd", "purge_copies"}


def test_publishes_and_effects_register_their_background_functions(required_options):
    app = IdempotentApp(database="bank", connections=Connections(cosmos="Db", service_bus="Bus"))
    app.on_subscription(
        "t", "s", sessions=True, publishes=[app.topic("e")], effects=[Effect(name="e")], **required_options
    )(deposit)
    found = triggers(app)
    assert set(found) == {"deposit", "relay_accounts_outbox", "sweep_outbox", "reconcile_effects", "purge_copies"}
    assert (
        found["deposit"].items()
        >= {"connection": "Bus", "isSessionsEnabled": True, "autoCompleteMessages": False}.items()
    )
    assert found["relay_accounts_outbox"]["connection"] == "Db"
    assert app.declarations.services == {Service.COSMOS, Service.SERVICE_BUS}


def publisher(name, container):
    blueprint = IdempotentBlueprint(database="bank")
    required_options = {"container": blueprint.container(container, partition_key="/p"), "partition": "account_id"}
    blueprint.on_queue(name, function_name=name, publishes=[blueprint.topic(f"from-{name}")], **required_options)(
        deposit
    )
    return blueprint


@pytest.mark.parametrize("parent", [IdempotentApp, func.FunctionApp])
def test_registering_a_blueprint_adds_its_ordinary_functions_and_blocks_later_declarations(parent):
    app, blueprint = parent(), publisher("a", "c")

    @blueprint.route("echo")
    def echo(req): ...

    app.register_blueprint(blueprint)
    with pytest.raises(DeclarationError, match="after its last declaration"):
        blueprint.health()
    assert set(triggers(app)) > {"a", "echo", "relay_c_outbox"}
    assert list(declarations_of(app).consumers) == ["a"]


def test_blueprints_of_one_app_share_a_relay(app):
    for name in "ab":
        app.register_functions(publisher(name, "c"))
    assert set(triggers(app)) == {"a", "b", "relay_c_outbox", "sweep_outbox", "purge_copies"}
    assert set(app.runtime.relays["c"].outlets) == {"from-a", "from-b"}


def test_independent_blueprints_share_a_plain_app():
    app = func.FunctionApp()
    for name in "ab":
        app.register_functions(publisher(name, name))
    assert {"sweep_outbox_a", "sweep_outbox_b"} < set(triggers(app))
    assert set(declarations_of(app).topology.containers) == {"a", "b"}


def test_a_plain_app_cannot_get_two_relays_for_one_container():
    app = func.FunctionApp()
    for name in "ab":
        app.register_functions(publisher(name, "c"))
    with pytest.raises(ValueError, match="relay_c_outbox"):
        app.get_functions()
