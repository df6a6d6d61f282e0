"""The host settings that break a guarantee, and what each does to the app's start."""

import json
from datetime import timedelta
from functools import partial
from pathlib import Path

import azure.functions as func
import pytest

from shared.app import DeclarationError, IdempotentApp, IdempotentBlueprint, Topology
from shared.app.checks.host_settings import unsafe_host_settings
from shared.host_rules.unsafe_settings import RULES
from shared.idempotency.diagnostics.mistakes import warn_once
from shared.transports.service_bus import LOCK_RENEWAL

ROOT = Path(__file__).parents[3]
FREQUENCY = "eventHubs.batchCheckpointFrequency"
RENEWAL = "serviceBus.maxAutoLockRenewalDuration"
OLD_RENEWAL = "serviceBus.messageHandlerOptions.maxAutoRenewDuration"
PER_SESSION = "serviceBus.maxConcurrentCallsPerSession"
OVERRIDE = "AzureFunctionsJobHost__extensions__eventHubs__batchCheckpointFrequency"
HUB_TRIGGER = {"arg_name": "message", "event_hub_name": "doors", "connection": "Hub"}
BUS_TRIGGER = {"arg_name": "message", "queue_name": "mail", "connection": "Bus"}


async def handle(message: dict, work): ...


def consumer(app, decorator, *source, **options):
    container = app.container("accounts", partition_key="/account")
    name = source[0]
    getattr(app, decorator)(*source, function_name=name, container=container, partition="account", **options)(handle)


def once(app, trigger, **binding):
    @getattr(app, trigger)(**binding)
    @app.once("work", identity=lambda message: "id", in_doubt="repeat")
    def work(message): ...


def helper(app, trigger, *, is_visible=True, **binding):
    @app.once("work", identity=lambda message: "id", fingerprint="content", in_doubt="repeat")
    def work(message): ...

    steps = {"work": work}

    def visible(message):
        work(message)

    def hidden(message):
        steps["work"](message)

    retry = app.retry(strategy="fixed_delay", max_retry_count="-1", delay_interval="00:00:01")
    getattr(app, trigger)(**binding)(retry(visible if is_visible else hidden))


def once_beside_plain_functions(app):
    once(app, "queue_trigger", **BUS_TRIGGER)
    app.function_name("hub")(app.event_hub_message_trigger(**HUB_TRIGGER)(lambda message: None))
    app.function_name("bus")(app.service_bus_queue_trigger(**BUS_TRIGGER)(lambda message: None))


APPS = {
    "hub": lambda app: consumer(app, "on_event_hub", "doors"),
    "queue": lambda app: consumer(app, "on_queue", "orders"),
    "queue with a long lock": lambda app: consumer(app, "on_queue", "slow"),
    "subscription": lambda app: consumer(app, "on_subscription", "news", "mail"),
    "sessions": lambda app: consumer(app, "on_queue", "steps", sessions=True),
    "relay": lambda app: consumer(app, "on_http", "pay", publishes=[app.queue("orders"), app.event_hub("doors")]),
    "once on a hub": partial(once, trigger="event_hub_message_trigger", **HUB_TRIGGER),
    "helper on a hub": partial(helper, trigger="event_hub_message_trigger", **HUB_TRIGGER),
    "hidden helper on a hub": partial(helper, trigger="event_hub_message_trigger", is_visible=False, **HUB_TRIGGER),
    "once on a queue": partial(once, trigger="service_bus_queue_trigger", **BUS_TRIGGER),
    "once that completes": partial(
        once, trigger="service_bus_queue_trigger", auto_complete_messages=True, **BUS_TRIGGER
    ),
    "helper on a queue": partial(helper, trigger="service_bus_queue_trigger", **BUS_TRIGGER),
    "helper on batches": partial(helper, trigger="service_bus_queue_trigger", cardinality="many", **BUS_TRIGGER),
    "once beside plain functions": once_beside_plain_functions,
}
HUBS = {"hub", "once on a hub", "helper on a hub"}
LOCKS = {"queue", "subscription", "once on a queue", "once that completes", "helper on a queue"}
UNSAFE = [
    (FREQUENCY, 2, HUBS),
    (FREQUENCY, "5", HUBS),
    ("eventHubs.enableCheckpointing", False, HUBS),
    ("eventHubs.initialOffsetOptions.type", "FromEnd", HUBS),
    ("eventHubs.initialOffsetOptions.type", 1, HUBS),
    (RENEWAL, str(timedelta(seconds=LOCK_RENEWAL - 1)), LOCKS),
    (OLD_RENEWAL, "00:00:00", LOCKS),
    ("serviceBus.sessionHandlerOptions.maxAutoRenewDuration", "00:01:00", LOCKS),
    (PER_SESSION, 2, {"sessions"}),
    ("serviceBus.prefetchCount", 1, {"sessions"}),
    ("serviceBus.autoCompleteMessages", False, {"once on a queue"}),
    ("serviceBus.messageHandlerOptions.autoComplete", "FALSE", {"once on a queue"}),
    ("serviceBus.sessionHandlerOptions.autoComplete", False, {"once on a queue"}),
    ("serviceBus.batchOptions.autoComplete", False, {"once on a queue"}),
]


def app_with(*kinds, **options):
    topology = Topology.from_json({"queues": {"slow": {"lockDuration": "PT5M"}}})
    app = IdempotentApp(database="bank", topology=topology, **options)
    for kind in kinds:
        APPS[kind](app)
    return app


def whole_app():
    return app_with("hub", "queue", "sessions", "once on a queue")


@pytest.fixture
def folder(tmp_path, monkeypatch):
    monkeypatch.setenv("FUNCTIONS_APPLICATION_DIRECTORY", str(tmp_path))
    warn_once.cache_clear()
    return tmp_path


def write(folder, settings, **others):
    extensions = {}
    for name, value in settings.items():
        *sections, last = name.split(".")
        section = extensions
        for each in sections:
            section = section.setdefault(each, {})
        section[last] = value
    (folder / "host.json").write_text(json.dumps({"version": "2.0", "extensions": extensions, **others}))


def named(app, folder, environment=None):
    return [each.partition(" ")[0] for each in unsafe_host_settings(app, environment or {}, folder)]


@pytest.mark.parametrize(("name", "value", "affected"), UNSAFE)
def test_an_unsafe_setting_is_reported_only_for_the_functions_that_it_affects(folder, name, value, affected):
    write(folder, {name: value})
    reported = {kind: named(app_with(kind), folder) for kind in APPS}
    assert reported == {kind: [name] if kind in affected else [] for kind in APPS}


def test_every_name_of_every_rule_is_tested_and_in_the_reference():
    names = {name for rule in RULES for name in rule.names}
    assert names == {name for name, _, _ in UNSAFE}
    reference = (ROOT / "docs/reference/settings.md").read_text("utf-8")
    assert [name for name in names if f"{name.rpartition('.')[2]}`" not in reference] == []


@pytest.mark.parametrize(
    "settings",
    [
        {},
        {RENEWAL: str(timedelta(seconds=LOCK_RENEWAL))},
        {RENEWAL: "-00:00:00.0010000"},
        {RENEWAL: "1.00:00:00", OLD_RENEWAL: "00:00:10"},
        {"eventHubs.initialOffsetOptions.type": "fromEnqueuedTime", "eventHubs.minEventBatchSize": 50},
        {"cosmosDB.serializerSettings.dateParseHandling": "None", "serviceBus.maxConcurrentSessions": 2000},
        {FREQUENCY: None, RENEWAL: "soon", PER_SESSION: [2], "eventHubs.initialOffsetOptions": {}},
    ],
)
def test_safe_values_and_those_that_the_host_refuses_are_not_reported(folder, settings):
    write(folder, settings)
    assert named(whole_app(), folder) == []


def test_the_host_json_of_the_sample_and_of_new_projects_is_safe():
    assert named(whole_app(), ROOT) == []


def test_a_short_function_timeout_makes_only_a_short_lock_renewal_safe(folder):
    write(folder, {RENEWAL: "00:02:00", FREQUENCY: 5}, functionTimeout="00:02:00")
    assert named(whole_app(), folder) == [FREQUENCY]


def test_a_setting_that_the_host_ignores_is_not_reported(folder):
    settings = {FREQUENCY: 5, "eventHubs.enableCheckpointing": False, PER_SESSION: 4}
    write(folder, settings, concurrency={"dynamicConcurrencyEnabled": True})
    assert named(whole_app(), folder) == ["eventHubs.enableCheckpointing"]


@pytest.mark.parametrize("name", [OVERRIDE, OVERRIDE.upper(), OVERRIDE.lower().replace("__", ":")])
def test_an_app_setting_overrides_the_file_in_both_directions(folder, name):
    write(folder, {FREQUENCY: 5})
    assert unsafe_host_settings(app_with("hub"), {}, folder)[0].endswith("Set it to 1 in host.json.")
    assert unsafe_host_settings(app_with("hub"), {name: "1"}, folder) == []
    write(folder, {FREQUENCY: 1})
    [warning] = unsafe_host_settings(app_with("hub"), {name: "3"}, folder)
    assert warning.startswith(f"{FREQUENCY} is 3. ")
    assert warning.endswith(f"Set it to 1 in the app setting {name}.")


@pytest.mark.parametrize("override", [None, "1"])
def test_an_unsafe_value_in_the_file_stops_the_app_whatever_its_settings(folder, monkeypatch, override):
    write(folder, {FREQUENCY: 5})
    if override:
        monkeypatch.setenv(OVERRIDE, override)

    with pytest.raises(DeclarationError, match=f"{FREQUENCY} is 5.* Set it to 1 in host.json"):
        app_with("hub").get_functions()


def test_the_blueprints_of_a_plain_app_log_an_unsafe_app_setting_once(folder, monkeypatch, caplog):
    write(folder, {FREQUENCY: 1})
    monkeypatch.setenv(OVERRIDE, "5")
    app = func.FunctionApp()
    for hub in ("doors", "windows"):
        blueprint = IdempotentBlueprint(database="bank")
        consumer(blueprint, "on_event_hub", hub)
        app.register_functions(blueprint)
    assert [each.levelname for each in caplog.records if f"{FREQUENCY} is 5" in each.message] == ["ERROR"]


def test_an_app_without_host_json_still_sees_an_override(folder, monkeypatch, caplog):
    monkeypatch.setenv(OVERRIDE, "5")
    assert app_with("hub").get_functions()
    assert caplog.text.count(f"{FREQUENCY} is 5") == 1


@pytest.mark.parametrize(
    ("content", "cause"),
    [(b"{", "line 1 column 2"), (b"[]", "JSON object"), (b"// caf\xe9\n{}", "UTF-8"), (b" " * 2**19, "256 KiB")],
    ids=["syntax", "array", "encoding", "size"],
)
def test_an_unreadable_host_json_stops_the_app_instead_of_hiding_its_settings(folder, content, cause):
    (folder / "host.json").write_bytes(content)
    with pytest.raises(DeclarationError, match=f"host.json.*{cause}"):
        app_with("hub").get_functions()


@pytest.mark.parametrize(("timeout", "unsafe"), [("00:02:00", []), ("00:02:01", [RENEWAL]), ("-1", [RENEWAL])])
def test_a_lock_need_not_be_renewed_after_the_functions_timeout(timeout, unsafe, folder):
    write(folder, {RENEWAL: "00:02:00"}, functionTimeout=timeout)

    assert named(app_with("queue"), folder) == unsafe
