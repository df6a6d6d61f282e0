"""An app with a relay learns before it deploys that its host.json lets one stored string stop the change feed."""

import json
import re
import runpy
from pathlib import Path

import pytest

from local.host.host_json import HostJson
from shared.host_rules.host_json import read_host_settings
from shared.testing import Harness

APP = """
from shared.app import IdempotentApp

app = IdempotentApp(database="shop")
contracts, signed = app.container("contracts", partition_key="/customer"), app.queue("signed")

@app.on_queue("contracts", container=contracts, partition="customer", publishes=[signed])
async def save(message: dict, work):
    work.upsert({"id": "contract"})
"""
SETTING = "extensions:cosmosdb:serializersettings:dateparsehandling"


@pytest.fixture
def existing(cli):
    """An app from before the setting, whose topology.json is up to date."""
    Path("function_app.py").write_text(APP)
    Path("host.json").write_text('{"version": "2.0"}')
    assert cli("topology")[0] == 0


def write_host_json(**sections):
    Path("host.json").write_text(json.dumps({"version": "2.0", **sections}, indent=2))


def write_setting(value):
    write_host_json(extensions={"cosmosDB": {"serializerSettings": {"dateParseHandling": value}}})


def add_the_printed_line(advice):
    section, line = re.search(r'opening brace of (?:(".*?") in )?host\.json: (.*)', advice).groups()
    text = Path("host.json").read_text()
    after_brace = text.index("{", text.lower().index(section.lower()) if section else 0) + 1
    Path("host.json").write_text(f"{text[:after_brace]}\n{line}{text[after_brace:]}")


def values_in_host_json():
    return {name: value for name, value in read_host_settings({}, Path()).items() if value != "{}"}


@pytest.mark.parametrize(
    "sections",
    [
        {},
        {"extensionsOfOurs": 1},
        {"extensions": {}},
        {"extensions": {"serviceBus": {"prefetchCount": 0}}},
        {"Extensions": {"CosmosDb": {"connectionMode": "Gateway"}}},
        {"extensions": {"cosmosDB": {"serializerSettings": {"nullValueHandling": "Ignore"}}}},
    ],
    ids=str,
)
def test_the_printed_line_passes_the_check_and_keeps_the_other_settings(cli, existing, sections):
    write_host_json(**sections)
    before = values_in_host_json()
    code, result = cli("topology", "--check")
    [error] = result["errors"]
    assert code == 1

    add_the_printed_line(error)
    assert cli("topology", "--check")[0] == 0
    assert values_in_host_json() == before | {SETTING: "None"}


@pytest.mark.parametrize("value", ["DateTime", "DateTimeOffset", 1, "", None], ids=repr)
def test_another_value_is_to_be_replaced(cli, existing, value):
    write_setting(value)
    [error] = cli("topology", "--check")[1]["errors"]
    assert error.endswith('set extensions.cosmosDB.serializerSettings.dateParseHandling to "None".')
    assert HostJson.read(Path()).feed_parses_dates


@pytest.mark.parametrize("value", ["None", "none", " None ", 0], ids=repr)
def test_each_spelling_of_none_is_accepted(cli, existing, value):
    write_setting(value)
    assert cli("topology", "--check")[0] == 0
    assert not HostJson.read(Path()).feed_parses_dates


def test_the_check_before_a_deployment_fails_too(cli, existing):
    cli("init")
    code, result = cli("topology", "--predeploy")
    [error] = [each for each in result["errors"] if "dateParseHandling" in each]
    assert code == 1

    add_the_printed_line(error)
    assert error not in cli("topology", "--predeploy")[1]["errors"]


def test_an_app_without_a_relay_needs_no_setting(cli, existing):
    Path("function_app.py").write_text(APP.replace(", publishes=[signed]", ""))
    cli("topology")
    code, result = cli("topology", "--check")
    assert (code, result["errors"]) == (0, [])


@pytest.mark.parametrize("command", ["init", "topology"])
def test_a_command_that_writes_topology_json_only_warns_and_leaves_host_json_alone(cli, existing, command):
    Path("topology.json").unlink()
    code, result = cli(command)
    [warning] = result["warnings"]
    assert code == 0
    assert Path("host.json").read_text() == '{"version": "2.0"}'

    add_the_printed_line(warning)
    assert cli("topology", "--check")[0] == 0


async def test_the_app_starts_and_handles_messages_without_the_setting(existing, caplog):
    module = runpy.run_path("function_app.py")
    harness = Harness(module["app"])
    await harness.send("contracts", {"customer": "c1"})

    assert "relay_contracts_outbox" in [each.get_function_name() for each in module["app"].get_functions()]
    assert [document["id"] for document in await harness.documents(module["contracts"])] == ["contract"]
    assert "dateParseHandling" not in caplog.text


def test_a_new_project_has_the_setting(cli):
    cli("init")
    assert not HostJson.read(Path()).feed_parses_dates
