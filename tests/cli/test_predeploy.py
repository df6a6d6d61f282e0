"""Tests `topology --predeploy` and `init --refresh`, which keep a deployment equal to what was tested."""

import json
import os
import re
import subprocess
import sys
import zipfile
from importlib import metadata
from pathlib import Path
from types import ModuleType

import pytest

from shared.cli.main import main
from shared.operations.project import versions
from shared.operations.project.scaffold import PACKAGE

WHEEL = "idempotent_consumers-1.0-py3-none-any.whl"
PYDANTIC = f"pydantic=={metadata.version('pydantic')}"
PLAIN = """
@app.queue_trigger("message", "%InvoiceQueue%", "AzureWebJobsStorage", data_type="binary")
@app.once("invoice", identity=lambda message: message.id, in_doubt="repeat")
def invoice(message) -> None: ...

@app.timer_trigger("timer", "%Jobs:Nightly%")
def nightly(timer) -> None: ...
"""
BLUEPRINT = """
import azure.functions as func
from shared.app import IdempotentBlueprint

app, blueprint = func.FunctionApp(), IdempotentBlueprint()

@blueprint.retry(strategy="fixed_delay", max_retry_count="-1", delay_interval="00:00:10")
@blueprint.event_hub_message_trigger("event", "doors", "Hub")
@blueprint.once("door", identity=lambda event: event.sequence_number, in_doubt="repeat")
def door(event) -> None: ...

app.register_functions(blueprint)
"""
EMPTY_APP = """
import azure.functions as func
from pydantic import BaseModel
from shared.app import IdempotentApp

app = IdempotentApp(database="shop")
orders = app.container("orders", partition_key="/customer")

class Order(BaseModel):
    customer: str

"""
ROUTE = "@app.route('ping')\ndef ping(req): ..."
HANDLER = "\nasync def handle(message: Order, work): ..."
STREAMS = "azurefunctions.extensions.http.fastapi"
CONNECTIONS = {
    "AzureWebJobsStorage__blobServiceUri": "https://shop.blob.invalid",
    "CosmosConnection": "@Microsoft.KeyVault(VaultName=v;SecretName=c)",
    "ServiceBusConnection__fullyQualifiedNamespace": "shop.invalid",
}


def refused(cli, settings):
    """Return the names of the settings for which the check fails."""
    Path("azure.json").write_text(json.dumps({"Values": settings}))
    code, result = cli("topology", "--predeploy", "--settings", "azure.json")
    assert code == int(bool(result["errors"]))
    return [each.partition(":")[0] for each in result["errors"]]


def edit(name, old, new):
    assert old in Path(name).read_text()
    Path(name).write_text(Path(name).read_text().replace(old, new))


def append(name, text):
    Path(name).write_text(Path(name).read_text() + text)


def write_wheel(extra=b""):
    with zipfile.ZipFile(WHEEL, "w") as wheel:
        for path in PACKAGE.rglob("*.py"):
            wheel.writestr(f"idempotent_consumers/{path.relative_to(PACKAGE)}", path.read_bytes() + extra)


def test_a_new_project_pins_the_installed_versions_and_is_ready(cli):
    cli("init")
    assert {PYDANTIC, f"grpcio=={metadata.version('grpcio')}"} <= set(Path("constraints.txt").read_text().split())
    assert "-c constraints.txt\nazure-functions-runtime" in Path("requirements.txt").read_text()
    code, result = cli("topology", "--predeploy")
    assert (code, result["errors"], result["warnings"]) == (0, [], [])


def test_the_advice_does_not_name_the_settings_file_that_the_hook_deletes(cli, capsys, monkeypatch):
    cli("init")
    edit("function_app.py", '"orders"', '"purchases"')
    Path("temporary.json").write_text(json.dumps({"Values": CONNECTIONS}))
    monkeypatch.setattr(sys, "path", sys.path.copy())
    monkeypatch.delitem(sys.modules, "function_app", raising=False)
    assert main(["topology", "--predeploy", "--settings", "temporary.json"]) == 1
    del sys.modules["function_app"]
    advice = re.search("out of date. Run `(.*)`", capsys.readouterr().out)[1]
    assert "temporary.json" not in advice
    assert advice.endswith(" topology")


@pytest.mark.parametrize(
    ("version", "warnings"),
    [("[3.*, 4.0.0)", 1), ("[2.6.1,3.0.0)", 1), ("[3.9.0]", 1), ("[3.*, 5.0.0)", 0), ("[3.3.0, )", 0), ("[4.0.0]", 0)],
)
def test_an_extension_bundle_before_4_causes_a_warning(cli, version, warnings):
    cli("init")
    edit("host.json", "[4.*, 5.0.0)", version)
    code, result = cli("topology", "--predeploy")
    assert (code, ["extension bundle" in each for each in result["warnings"]]) == (0, [True] * warnings)


@pytest.mark.parametrize(
    ("functions", "warnings"),
    [
        (ROUTE, 0),
        ("@app.timer_trigger('timer', '0 0 * * * *')\ndef tick(timer): ...", 0),
        ("app.health()", 0),
        (f"@app.on_http('orders', container=orders, partition='customer'){HANDLER}", 0),
        (f"@app.on_http('orders', container=orders, partition='customer', publishes=[app.queue('mails')]){HANDLER}", 1),
        (f"@app.on_queue('orders', container=orders, partition='customer'){HANDLER}", 1),
        (f"@app.queue_output('mail', 'mails', 'AzureWebJobsStorage')\n{ROUTE}", 1),
        (PLAIN, 1),
    ],
)
def test_bindings_other_than_http_and_timers_need_an_extension_bundle(cli, functions, warnings):
    Path("function_app.py").write_text(EMPTY_APP + functions)
    Path("host.json").write_text('{"version": "2.0"}')
    found = [text for text in cli("topology", "--predeploy")[1]["warnings"] if "extension bundle" in text]
    assert len(found) == warnings


def test_the_printed_extension_bundle_is_that_of_a_new_project(cli):
    cli("init")
    bundle = json.loads(Path("host.json").read_text())["extensionBundle"]
    Path("host.json").write_text("{}")
    code, result = cli("topology", "--predeploy")
    [warning] = result["warnings"]
    assert code == 0
    assert json.loads("{" + warning.partition("add to host.json: ")[2] + "}") == {"extensionBundle": bundle}


def test_a_host_json_that_cannot_be_read_stops_the_deployment_with_its_line(cli):
    cli("init")
    Path("host.json").write_text('{\n/* two\nlines */ "version": "2.0"\n"functionTimeout": "00:05:00"}')
    code, result = cli("topology", "--predeploy")
    [problem] = result["problems"]
    assert code == 1
    assert re.search("host.json: Expecting ',' .* line 4 column 1", problem)


@pytest.mark.parametrize("name", ["requirements.txt", "constraints.txt", "topology.json"])
def test_a_file_that_is_not_utf_8_is_named(cli, name):
    cli("init")
    Path(name).write_text(Path(name).read_text(), "utf-16")
    code, result = cli("topology", "--predeploy")
    assert code == 2
    assert f"{name} is not UTF-8" in result["error"]


def test_a_pin_in_an_included_file_is_compared(cli):
    cli("init")
    Path("pins").mkdir()
    Path("pins/base.txt").write_text("-r ../requirements.txt\npydantic==1.2 \\\n  --hash=sha256:00  # why\n")
    append("requirements.txt", "--requirement=pins/base.txt\n")
    [warning] = cli("topology", "--predeploy")[1]["warnings"]
    assert "pydantic 1.2 (installed: " in warning


@pytest.mark.parametrize(
    ("functions", "routes"),
    [
        (ROUTE, []),
        (f"@app.on_queue('orders', container=orders, partition='customer'){HANDLER}", []),
        (f"app.health()\n{ROUTE}", ["health"]),
        (f"@app.on_http('orders', container=orders, partition='customer'){HANDLER}", ["handle"]),
        (f"app.health()\n{ROUTE}\napp.get_functions()", ["health"]),
    ],
)
def test_http_streams_beside_the_librarys_routes_are_an_error(cli, monkeypatch, functions, routes):
    Path("function_app.py").write_text(EMPTY_APP + functions)
    monkeypatch.setitem(sys.modules, STREAMS, ModuleType(STREAMS))
    errors = cli("topology", "--predeploy")[1]["errors"]
    assert re.findall(r"HTTP streams.*?: (.*?)\.", " ".join(errors)) == routes


def test_http_streams_stop_only_a_deployment(cli, monkeypatch):
    cli("init")
    append("function_app.py", "app.health()")
    monkeypatch.setitem(sys.modules, STREAMS, ModuleType(STREAMS))
    assert [cli("topology", *options)[0] for options in ([], ["--check"], ["--predeploy"])] == [0, 0, 1]


@pytest.mark.parametrize(
    ("in_file", "in_azure", "place"),
    [
        ("00:00:30", None, "host.json"),
        ("00:05:00", "00:00:30", "the app setting"),
        ("00:00:30", "00:05:00", "host.json"),
    ],
)
def test_an_unsafe_host_setting_stops_the_deployment(cli, in_file, in_azure, place):
    cli("init")
    edit("host.json", "00:05:00", in_file)
    override = {"AZUREFUNCTIONSJOBHOST__extensions__servicebus__maxAutoLockRenewalDuration": in_azure}
    Path("azure.json").write_text(json.dumps({"Values": CONNECTIONS | override}))
    code, result = cli("topology", "--predeploy", "--settings", "azure.json")
    [error] = result["problems"] + result["errors"]
    assert code == 1
    assert f"Set it to 00:05:00 or more in {place}" in error


def test_a_blueprint_does_not_repeat_that_error_when_the_command_imports_it(tmp_path):
    """It needs a process of its own, because pytest's log handlers keep a record from reaching standard error."""
    (tmp_path / "function_app.py").write_text(BLUEPRINT)
    (tmp_path / "host.json").write_text('{"extensions": {"eventHubs": {"batchCheckpointFrequency": 5}}}')
    program = (
        f"import sys; sys.path.insert(0, {str(PACKAGE.parent)!r}); "
        "from shared.cli.main import main; main(['topology', '--predeploy'])"
    )
    output = subprocess.check_output([sys.executable, "-c", program], cwd=tmp_path, text=True, stderr=subprocess.STDOUT)  # noqa: S603
    assert output.count("batchCheckpointFrequency is 5") == 1


@pytest.mark.parametrize(("encoding", "newline"), [("utf-8", "\r"), ("utf-8-sig", "\r\n")])
def test_old_pins_are_reported_and_a_refresh_keeps_the_users_own_lines(cli, encoding, newline):
    cli("init")
    own = f"# ours\ngrpcio<9\nelsewhere==1\nclick==1; os_name == 'nt'\n{PYDANTIC}  # why\n"
    Path("constraints.txt").write_text(own.replace(PYDANTIC, "pydantic==1.0"), encoding, newline=newline)
    older, unpinned = cli("topology", "--predeploy")[1]["warnings"][:2]
    assert "pydantic 1.0 (installed: " in older
    assert re.search("no version for .*azure-functions-runtime", unpinned)
    assert cli("init", "--refresh")[1]["written"] == ["constraints.txt"]
    assert Path("constraints.txt").read_text().startswith(own)
    assert "grpcio==" not in Path("constraints.txt").read_text()
    assert cli("topology", "--predeploy")[1]["warnings"] == []


def test_a_refresh_updates_only_the_pin_whose_marker_applies_here(cli):
    cli("init")
    pins = f"{PYDANTIC}; os_name == '{os.name}'  # here\npydantic==1.1; os_name != '{os.name}'"
    edit("constraints.txt", PYDANTIC, pins)
    tested = Path("constraints.txt").read_text()
    assert cli("topology", "--predeploy")[1]["warnings"] == []

    edit("constraints.txt", PYDANTIC, "pydantic==1.0")
    [warning] = cli("topology", "--predeploy")[1]["warnings"]
    [repinned] = cli("init", "--refresh")[1]["repinned"]
    assert repinned.startswith("pydantic 1.0 ")
    assert repinned in warning
    assert Path("constraints.txt").read_text() == tested


@pytest.mark.parametrize("pin", ["pydantic==1.0 --hash=sha256:00", "pydantic==1.0; no marker"])
def test_a_refresh_does_not_report_a_pin_that_it_left_alone(cli, pin):
    cli("init")
    edit("constraints.txt", PYDANTIC, pin)
    result = cli("init", "--refresh")[1]
    assert (result["written"], result["repinned"]) == ([], [])


@pytest.mark.parametrize(
    "pin",
    [
        "pydantic==1.0",
        "pydantic[email] == 1.0",
        "pydantic==1.0; python_version >= '3.12'",
        "pydantic==1.0 \\\n    --hash=sha256:00",
        "./missing-folder\npydantic==1.0",
    ],
)
def test_a_pin_in_the_requirements_that_an_upgrade_has_overtaken_is_reported(cli, pin):
    """pip cannot satisfy that pin together with the refreshed constraints."""
    cli("init")
    append("requirements.txt", f"{PYDANTIC}\npydantic==1.1; python_version < '3'\n")
    assert cli("init", "--refresh")[1]["manual_steps"] == []
    edit("requirements.txt", PYDANTIC, pin)
    [step] = cli("init", "--refresh")[1]["manual_steps"]
    assert step.startswith("requirements.txt pins other versions than the installed ones: pydantic 1.0 (installed: ")
    assert step in cli("topology", "--predeploy")[1]["warnings"]


def test_a_project_without_templates_deploys_only_the_installed_build(cli):
    write_wheel(b"# older\n")
    cli("init", "--no-infra", "--source", WHEEL)
    code, result = cli("topology", "--predeploy")
    assert (code, "another build" in result["errors"][0]) == (1, True)
    write_wheel()
    assert cli("init", "--refresh", "--source", WHEEL)[1]["written"] == [f"vendor/{WHEEL}"]
    assert cli("topology", "--predeploy")[0] == 0
    edit("requirements.txt", "[app]", "[once]")
    assert "replace [once] with [app]" in cli("topology", "--predeploy")[1]["errors"][0]
    edit("requirements.txt", "-c constraints.txt", "")
    Path("vendor", WHEEL).write_text("no archive")
    result = cli("topology", "--predeploy")[1]
    assert ("ignores constraints.txt" in result["warnings"][0], "damaged" in result["errors"][0]) == (True, True)
    Path("requirements.txt").write_text("azure-functions\n# idempotent-consumers\n")
    assert "does not list idempotent-consumers" in cli("topology", "--predeploy")[1]["errors"][0]


@pytest.mark.parametrize(
    ("revision", "is_installed"), [("a" * 40, True), ("a" * 7, True), ("b" * 40, False), ("main", False)]
)
def test_a_git_requirement_must_name_the_installed_commit(tmp_path, monkeypatch, revision, is_installed):
    record = {"url": "https://example.invalid/x", "vcs_info": {"vcs": "git", "commit_id": "a" * 40}}
    (tmp_path / "idempotent_consumers-1.dist-info").mkdir()
    (tmp_path / "idempotent_consumers-1.dist-info/direct_url.json").write_text(json.dumps(record))
    (tmp_path / "requirements.txt").write_text(f"idempotent-consumers[app] @ git+https://example.invalid/x@{revision}")
    monkeypatch.syspath_prepend(tmp_path)
    assert (versions.library_problem(tmp_path) is None) == is_installed


def test_an_edit_alone_is_no_reason_to_refresh(cli):
    cli("init")
    append("infra/main.bicep", "// ours\n")
    edit("azure.yaml", "\nname: ", "\nname: ours # ")
    assert cli("topology", "--predeploy")[1]["warnings"] == []
    assert cli("init", "--refresh")[1]["written"] == []
    Path("infra/origin.json").write_text("[]")
    assert "origin.json is damaged" in cli("init", "--refresh")[1]["error"]


@pytest.mark.parametrize("strict", [True, False])
def test_the_settings_of_plain_functions_are_provisioned(cli, strict):
    cli("init")
    edit("function_app.py", "IdempotentApp(", f"IdempotentApp(strict={strict}, ")
    append("function_app.py", PLAIN)
    assert cli("topology", "--check")[0] == 1
    cli("topology")
    assert json.loads(Path("topology.json").read_text())["deployment"]["appSettings"] == {
        "InvoiceQueue": {"variable": "INVOICE_QUEUE"},
        "Jobs__Nightly": {"variable": "JOBS__NIGHTLY"},
    }


def test_required_settings_are_checked_against_those_of_the_function_app(cli):
    cli("init")
    append("function_app.py", f"app.setting('Fee', check=str.isdigit)\napp.setting('Key', check=str.isdigit)\n{PLAIN}")
    cli("topology")
    assert "not checked: Fee, Key, InvoiceQueue" in cli("topology", "--predeploy")[1]["warnings"][0]
    values = {"Fee": "x", "Key": "@Microsoft.KeyVault(VaultName=v;SecretName=k)", "jobs:nightly": "0 0 0 * * *"}
    assert refused(cli, CONNECTIONS | values) == ["Fee", "InvoiceQueue"]


def test_the_connections_that_the_app_would_refuse_are_errors(cli):
    cli("init")
    append(
        "function_app.py", "app.once('work', identity=str, fingerprint=None, in_doubt='repeat')(lambda message: None)\n"
    )
    cli("topology")
    assert refused(cli, CONNECTIONS) == []
    assert refused(cli, {}) == []
    warnings = cli("topology", "--predeploy", "--settings", "azure.json")[1]["warnings"]
    assert "settings file: CosmosConnection, AzureWebJobsStorage, ServiceBusConnection." in warnings[0]
    assert refused(cli, {"AzureWebJobsStorage__queueServiceUri": "https://shop.invalid"}) == ["AzureWebJobsStorage"]
    assert refused(cli, CONNECTIONS | {"AzureWebJobsStorage": "UseDevelopmentStorage=yes"}) == ["AzureWebJobsStorage"]


KEY = "Endpoint=sb://shop.invalid/;SharedAccessKeyName=own;SharedAccessKey=c2VjcmV0"
LIMITED_APP = """
from shared.app import IdempotentApp

app = IdempotentApp(database="shop")
orders = app.container("orders", partition_key="/orderId")

@app.{}, container=orders, partition="order")
async def record(order: dict, work) -> None: ...
"""
READS_PLAIN = 'service_bus_queue_trigger("message", "Bus", "steps")\ndef plain(message) -> None: ...\n@app.on_http("a"'
SENDS_RECEIPTS = 'on_queue("steps", publishes=[app.queue("receipts")]'


@pytest.mark.parametrize(
    ("decorator", "setting", "path", "others", "verdict"),
    [
        ('on_queue("steps"', "ServiceBusConnection", "hidden", {}, "errors"),
        ('on_queue("steps"', "ServiceBusConnection", "STEPS", {}, None),
        ('on_queue("steps"', "ServiceBusConnection", "hidden", {"AzureWebJobs.record.Disabled": "True"}, "warnings"),
        ('on_queue("steps"', "ServiceBusConnection", "hidden", {"AzureWebJobsServiceBusConnection": KEY}, None),
        ('on_queue("%Queue%"', "ServiceBusConnection", "steps", {"Queue": "steps"}, None),
        ('on_queue("%Queue%"', "ServiceBusConnection", "steps", {"Queue": "hidden"}, "errors"),
        ('on_subscription("news", "billing"', "ServiceBusConnection", "news", {}, None),
        ('on_subscription("news", "billing"', "ServiceBusConnection", "news/Subscriptions/billing", {}, None),
        (SENDS_RECEIPTS, "ServiceBusConnection", "steps", {}, "errors"),
        ('on_http("a", publishes=[app.queue("steps")]', "ServiceBusConnection", "Steps", {}, "errors"),
        ('on_http("a", publishes=[app.event_hub("doors")]', "EventHubConnection", "hidden", {}, "warnings"),
        ('on_event_hub("doors"', "EventHubConnection", "hidden", {}, "warnings"),
        ('on_event_hub("doors"', "EventHubConnection", "doors", {}, None),
        (READS_PLAIN, "Bus", "hidden", {}, "warnings"),
    ],
)
def test_a_string_for_another_entity_is_an_error_only_where_it_fails(cli, decorator, setting, path, others, verdict):
    Path("function_app.py").write_text(LIMITED_APP.format(decorator))
    Path("azure.json").write_text(json.dumps({"Values": {setting: f"{KEY};EntityPath={path}", **others}}))
    result = cli("topology", "--predeploy", "--settings", "azure.json")[1]
    found = [
        (kind, line.split()[0]) for kind in ("errors", "warnings") for line in result[kind] if "EntityPath" in line
    ]
    assert found == ([(verdict, setting)] if verdict else [])
    assert not re.search("hidden|c2VjcmV0", json.dumps(result))
