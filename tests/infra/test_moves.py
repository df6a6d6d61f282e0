"""A second provisioning must not move the app to another database, container, table or source by accident."""

import json
import subprocess
from importlib import import_module
from pathlib import Path

import pytest

from shared.app.once.declaration import DEFAULT_TABLE

from .resource_manager import APP, DATABASES, HISTORY, SETTINGS
from .test_drift import COSMOS, provision, record
from .test_environments import advice

STORES = ("database", "container", "table")
SOURCES = ("queue", "subscription", "event hub")
ENDPOINT = "https://cosmos.example:443/"
BUS = "/subscriptions/s/resourceGroups/rg-dev/providers/Microsoft.ServiceBus/namespaces/bus"
OLD = {"queue": f"{BUS}/queues/old", "subscription": f"{BUS}/topics/events/subscriptions/old"}


def topology(kind, *names, default=None, has_consumer=True):
    """Return a topology with entries of one kind. Its consumer uses the last, and `%Name%` is the variable NAME."""
    used = names[-1]
    entries = {name: {} for name in names}
    content = {
        "database": {"database": used, "containers": {"c": {}}},
        "container": {"database": "shop", "containers": entries},
        "table": {"tables": entries},
        "queue": {"queues": entries},
        "subscription": {"topics": {"events": {"subscriptions": entries}}},
        "event hub": {"eventHubs": entries},
        "lease container": {"leaseContainer": used},
        "consumer group": {"eventHubs": {"scans": {"consumerGroups": names}}},
    }[kind]

    deployment = {"appSettings": {"Name": {"variable": "NAME", "default": default or ""}}}
    if has_consumer and kind in ("container", "table"):
        deployment["keys"] = {"add": {"container": used}}
    if has_consumer and kind in ("queue", "subscription"):
        source = {"queue": used} if kind == "queue" else {"topic": "events", "subscription": used}
        deployment["serviceBusConsumers"] = {"add": source}
    return content | {"deployment": deployment}


@pytest.fixture
def azure(resource_manager, monkeypatch):
    monkeypatch.setenv("AZURE_SUBSCRIPTION_ID", "s")
    monkeypatch.setenv("AZURE_ENV_NAME", "dev")
    monkeypatch.setattr(import_module("owner"), "check", lambda: None)  # test_environments.py runs both checks.
    return resource_manager


@pytest.fixture
def bus(azure, monkeypatch):
    """Give the environment a namespace, and an app without other functions than its consumers."""
    monkeypatch.setenv("SERVICE_BUS_ID", BUS)
    predeploy = import_module("predeploy")
    monkeypatch.setattr(predeploy, "cli_command", list)
    monkeypatch.setattr(predeploy.needs, "uses_of_app", lambda *_: {"serviceBus": {"reads": []}})
    return azure


def counts(active=0, scheduled=0, dead=0):
    details = {"activeMessageCount": active, "scheduledMessageCount": scheduled, "deadLetterMessageCount": dead}
    return {"countDetails": details}


def deploy():
    import_module("predeploy").check_left_sources(APP, {"Name": "new"})


def prepare(azure, before, after, *, recorded="", in_azure=None, variable=""):
    """The last three arguments are values of `%Name%`: as provisioned, in the app's settings, and on this machine."""
    names = {"Name": recorded} if recorded else {}
    azure.provisioned({"Name": recorded if in_azure is None else in_azure}, {}, record(topology=before, names=names))
    Path("topology.json").write_text(json.dumps(after))
    Path("variables/NAME").write_text(variable)


def change(azure, kind, way, name):
    """Let the app use the resource `old`, and give that resource a name for the next provisioning."""
    literal = topology(kind, "old")
    setting = topology(kind, "%Name%")
    match way:
        case "in the code":
            prepare(azure, literal, topology(kind, name))
        case "in the code, beside the old entry":
            prepare(azure, literal, topology(kind, "old", name))
        case "in a rollback":
            prepare(azure, topology(kind, name, "old"), topology(kind, name))
        case "in a variable":
            prepare(azure, setting, setting, recorded="old", variable=name)
        case "in a variable, without the history":
            prepare(azure, setting, setting, recorded="old", variable=name)
            azure[HISTORY].clear()
        case "in a variable, after the setting was cleared in the portal":
            prepare(azure, setting, setting, recorded="old", in_azure="", variable=name)
        case "in a default":
            before = topology(kind, "%Name%", default="old")
            prepare(azure, before, topology(kind, "%Name%", default=name), recorded="old")
        case "in the portal":
            prepare(azure, setting, setting, recorded="new", in_azure="old", variable=name)
        case "into a setting":
            prepare(azure, literal, setting, variable=name)
        case "into a setting, beside the old entry":
            prepare(azure, literal, topology(kind, "old", "%Name%"), variable=name)
        case "into a setting, without recorded consumers":
            prepare(azure, topology(kind, "old", has_consumer=False), setting, variable=name)
        case "out of a setting":
            prepare(azure, setting, topology(kind, name), recorded="old", variable="old")


WAYS = (
    "in the code",
    "in the code, beside the old entry",
    "in a rollback",
    "in a variable",
    "in a variable, without the history",
    "in a variable, after the setting was cleared in the portal",
    "in a default",
    "in the portal",
    "into a setting",
    "into a setting, beside the old entry",
    "into a setting, without recorded consumers",
    "out of a setting",
)
NEED_CONSUMERS = [way for way in WAYS if "beside" in way or "rollback" in way]
"""The readers of an event hub are not recorded, so for a hub these are a documented limit."""
CHANGES = [(kind, way) for kind in STORES + SOURCES for way in WAYS if kind != "event hub" or way not in NEED_CONSUMERS]


def refusal():
    with pytest.raises(SystemExit) as stop:
        provision()
    return str(stop.value)


def allow(output):
    subprocess.run(["/bin/sh", "-c", advice(output, "azd env set ALLOW_UNSET")], check=True)  # noqa: S603


@pytest.mark.parametrize(("kind", "way"), CHANGES)
@pytest.mark.parametrize("name", ["old", "new"])
def test_another_real_name_stops_for_a_store_and_warns_for_a_hub(azure, capsys, kind, way, name):
    change(azure, kind, way, name)
    prefix = "events/" if kind == "subscription" else ""
    move = f"from the {kind} '{prefix}old' to '{prefix}new'"

    if name == "new" and kind in STORES:
        output = refusal()
        assert move in output
        allow(output)
        assert Path("variables/ALLOW_UNSET").read_text() == f"leave:{kind}-old"

    provision()
    warnings = [line for line in capsys.readouterr().out.splitlines() if line.startswith("Warning")]
    assert [move in warning for warning in warnings] == ([True] if name == "new" and kind == "event hub" else [])


def change_kind(azure, kind, new_kind, way):
    old = topology(kind, "old")
    new = topology(new_kind, "new")
    match way:
        case "alone":
            prepare(azure, old, new)
        case "beside the old entry":
            prepare(azure, old, old | new)
        case "in a rollback":
            prepare(azure, new | old, new)
        case "with the same name":
            prepare(azure, old, topology(new_kind, "old"))
        case "with the same name, without recorded consumers":
            prepare(azure, topology(kind, "old", has_consumer=False), topology(new_kind, "old"))


KIND_WAYS = ("alone", "beside the old entry", "in a rollback", "with the same name")


@pytest.mark.parametrize(("kind", "new_kind"), [("table", "container"), ("container", "table")])
@pytest.mark.parametrize("way", [*KIND_WAYS, "with the same name, without recorded consumers"])
def test_a_move_between_a_table_and_a_container_stops(azure, kind, new_kind, way):
    change_kind(azure, kind, new_kind, way)
    output = refusal()
    assert f"from the {kind} 'old' to the {new_kind} " in output

    allow(output)
    provision()


@pytest.mark.parametrize(("kind", "new_kind"), [("queue", "subscription"), ("subscription", "queue")])
@pytest.mark.parametrize("way", KIND_WAYS)
def test_a_move_between_a_queue_and_a_subscription_stops_only_the_deployment(azure, bus, kind, new_kind, way):
    change_kind(azure, kind, new_kind, way)
    bus[OLD[kind]] = counts(active=3)
    provision()
    with pytest.raises(SystemExit, match="old': 3"):
        deploy()


@pytest.mark.parametrize("kind", OLD)
@pytest.mark.parametrize("way", [way for way in WAYS if "variable" in way or "default" in way or "portal" in way])
def test_a_setting_leaves_a_source_only_when_it_is_empty_or_with_permission(azure, bus, kind, way):
    change(azure, kind, way, "new")
    bus[OLD[kind]] = counts(dead=4)
    provision()

    bus[OLD[kind]] = counts(active=2)
    output = refusal()
    assert "old': 2" in output
    allow(output)
    provision()


@pytest.mark.parametrize("kind", OLD)
@pytest.mark.parametrize("way", ["in the code", "in the code, beside the old entry", "into a setting"])
def test_a_rename_in_the_code_is_provisioned_and_deployed_once_the_old_source_is_empty(azure, bus, kind, way):
    change(azure, kind, way, "new")
    bus[OLD[kind]] = counts(active=1)
    provision()
    azure.provisioned({"Name": "new"}, {}, record(topology=json.loads(Path("topology.json").read_text())))

    with pytest.raises(SystemExit, match=f"ALLOW_UNSET leave:{kind}-.*old$"):
        deploy()

    bus[OLD[kind]] = counts(dead=1)
    deploy()


def test_scheduled_messages_stop_a_deployment_that_leaves_their_queue_or_topic(azure, bus):
    bus[OLD["queue"]] = bus[f"{BUS}/topics/events"] = counts(scheduled=5)
    bus[OLD["subscription"]] = counts()

    change(azure, "subscription", "in the code", "new")
    deploy()

    change(azure, "queue", "in the code", "new")
    with pytest.raises(SystemExit, match="queue 'old': 5\n  the subscription 'events/old': 5"):
        deploy()


def test_a_queue_that_another_function_of_the_app_takes_over_is_not_left(azure, bus, monkeypatch):
    change(azure, "queue", "in the code", "new")
    bus[OLD["queue"]] = counts(active=1)
    with pytest.raises(SystemExit):
        deploy()

    monkeypatch.setattr(import_module("predeploy").needs, "uses_of_app", lambda *_: {"serviceBus": {"reads": ["OLD"]}})
    deploy()


def test_a_source_that_cannot_be_counted_is_not_taken_for_empty(azure, bus):
    change(azure, "queue", "in the code", "new")
    bus[OLD["queue"]] = 403
    with pytest.raises(OSError, match="403"):
        deploy()


ONCE = {"deployment": topology("table", DEFAULT_TABLE.name)["deployment"]}
"""The default table of `once` has no entry."""


@pytest.mark.parametrize("kind", ["table", "container"])
def test_a_move_from_or_to_the_default_table_of_once_stops(azure, kind):
    own = topology(kind, "own")
    prepare(azure, ONCE, own)
    assert refusal().endswith(f"ALLOW_UNSET leave:table-{DEFAULT_TABLE.name}")

    prepare(azure, own, own | ONCE)
    assert refusal().endswith(f"ALLOW_UNSET leave:{kind}-own")


def test_a_database_is_compared_while_its_containers_move_into_settings(azure):
    after = topology("container", "%Name%") | {"database": "market"}
    prepare(azure, topology("container", "old"), after, variable="old")
    assert refusal().endswith("ALLOW_UNSET leave:database-shop")


@pytest.mark.parametrize(
    ("databases", "stops"),
    [([{"name": "old"}], True), ([{"name": "old"}, {"name": "new"}], False), ([], False), (404, False)],
    ids=["renamed", "moved earlier", "deleted", "an account in another group"],
)
@pytest.mark.parametrize("has_history", [False, True], ids=["no history", "templates without a record"])
def test_without_a_record_the_database_is_looked_up_in_the_account(azure, has_history, databases, stops):
    Path("topology.json").write_text(json.dumps(topology("database", "new")))
    azure.provisioned({COSMOS: ENDPOINT}, {"trial": False})
    azure[DATABASES] = databases
    if not has_history:
        azure[HISTORY].clear()

    if stops:
        output = refusal()
        assert "from the database 'old' to 'new'" in output
        allow(output)
    assert provision() == [{}, []]


def test_the_sample_of_each_release_passes_until_its_database_is_renamed(azure, capsys):
    recorded = pytest.importorskip("tests.compat.recorded")
    azure[DATABASES] = [{"name": "retail"}]

    for release in recorded.RELEASES:
        files = recorded.files_of(release)
        text = files.get("topology.json") or files["shared/topology.json"]
        azure.provisioned({COSMOS: ENDPOINT}, outputs={"PROVISIONED": files.get("PROVISIONED")})

        Path("topology.json").write_text(text)
        provision()
        assert "Warning" not in capsys.readouterr().out, release

        Path("topology.json").write_text(text.replace('"retail"', '"market"'))
        assert "'retail' to 'market'" in refusal(), release


@pytest.mark.parametrize("old", ["Shop data, old", "it's $HOME", "NEW", "café"])
def test_the_printed_command_allows_only_that_move(azure, old):
    prepare(azure, topology("database", old), topology("database", "new"))
    allow(refusal())
    provision()

    prepare(azure, topology("database", "new"), topology("database", "third"))
    assert "'new' to 'third'" in refusal()


def test_a_machine_that_would_fall_back_to_the_default_is_told_the_variable(azure):
    staged = topology("table", "%Name%Keys", default="dev")
    prepare(azure, staged, staged, recorded="prod")
    assert "'prodKeys' to 'devKeys' (azd variable NAME)" in refusal()


def test_a_missing_variable_is_not_taken_for_a_move(azure):
    staged = topology("table", "%Name%Keys")
    prepare(azure, staged, staged, recorded="prod")
    assert "NAME is not set here" in refusal()


HARMLESS = {
    "a lease container": (topology("lease container", "old"), topology("lease container", "new")),
    "a consumer group": (topology("consumer group", "old"), topology("consumer group", "new")),
    "the case of a table": (topology("table", "old"), topology("table", "OLD")),
    "the case of a queue": (topology("queue", "old"), topology("queue", "OLD")),
    "a container is added": (topology("container", "old"), topology("container", "new", "old")),
    "a container is removed": (topology("container", "other", "old"), topology("container", "old")),
    "the first container": (topology("table", "old"), topology("table", "old") | topology("database", "new")),
    "a move that needed no provisioning": (topology("container", "a", "b"), topology("container", "b", "a")),
    "one moves into a setting, and one is added": (topology("table", "old"), topology("table", "new", "%Name%")),
    "one moves into a setting, and one is removed": (topology("table", "other", "old"), topology("table", "%Name%")),
    "an unrelated table and container": (topology("table", "old"), topology("container", "new", has_consumer=False)),
    "a table is removed after a move": (
        topology("table", "a") | topology("container", "b"),
        topology("container", "b"),
    ),
    "once keeps its default table": (ONCE, topology("table", "new") | ONCE),
    "once gets an entry for its default table": (ONCE, topology("table", DEFAULT_TABLE.name)),
    "once is removed, and a table is added": (ONCE, {"tables": {"prices": {"partitionKeyPath": "/id"}}}),
    "unrelated containers": (
        {"containers": {"prices": {"partitionKeyPath": "/sku"}}},
        {"containers": {"vouchers": {"partitionKeyPath": "/voucherId"}}},
    ),
}


@pytest.mark.parametrize(("before", "after"), HARMLESS.values(), ids=HARMLESS)
def test_other_edits_pass_without_a_warning(azure, capsys, before, after):
    prepare(azure, before, after, variable="old")
    azure[SETTINGS].clear()
    provision()
    assert "Warning" not in capsys.readouterr().out
