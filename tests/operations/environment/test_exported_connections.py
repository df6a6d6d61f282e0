"""Tests that commands only read if environment variables and the azd environment name different accounts."""

import json
import os
import shlex
from pathlib import Path

import pytest

from local.cosmos.service import Cosmos
from shared.cli.terminal.invocation import Invocation
from shared.cli.terminal.output import Output
from shared.operations.audit.trail import Audit, find_actions
from shared.operations.environment.services import Services
from shared.operations.environment.target import DEV_SETTINGS, Target, connections_in, find_target
from shared.operations.errors import InvalidRequest
from tests.support.hotel import app, booking
from tests.support.replay_entries import dated
from tests.support.terminal import run, with_reason

APP_OPTION = ("--app", "tests.support.hotel:app")
SECRET = "c2VjcmV0"
PROD = {
    "CosmosConnection__accountEndpoint": "https://prod.documents.azure.com:443/",
    "ServiceBusConnection__fullyQualifiedNamespace": "prod.servicebus.windows.net",
    "Audit__fullyQualifiedNamespace": "prod.servicebus.windows.net",
    "AzureWebJobsStorage__accountName": "prod",
}
CONNECTIONS = [
    ("CosmosConnection", "AccountEndpoint=https://{0}.documents.azure.com/;AccountKey={1};"),
    ("COSMOSCONNECTION__ACCOUNTENDPOINT", "https://{0}.Documents.azure.com"),
    ("ServiceBusConnection", "Endpoint=sb://{0}.servicebus.windows.net/;SharedAccessKeyName=n;SharedAccessKey={1}"),
    ("EventHubConnection__fullyQualifiedNamespace", "{0}.servicebus.windows.net"),
    ("Audit", "SharedAccessKeyName=n;SharedAccessKey={1};Endpoint=sb://{0}.servicebus.windows.net"),
    ("AzureWebJobsStorage", "AccountName={0};AccountKey={1};EndpointSuffix=core.windows.net"),
    ("AzureWebJobsStorage", "AccountName=prod;AccountKey={1};TableEndpoint=https://{0}.table.core.windows.net/"),
    ("AzureWebJobsStorage__accountName", "{0}"),
    ("AzureWebJobsStorage__blobServiceUri", "https://{0}.blob.core.windows.net"),
]


def write_settings(path: Path, settings, **fields) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(json.dumps({"Values": settings, **fields}))
    return path


def select_azd_environment(folder: Path, settings) -> Path:
    file = write_settings(folder / ".azure/prod/settings.json", settings)
    (folder / ".azure/config.json").write_text('{"defaultEnvironment": "prod"}')
    return file


@pytest.fixture(autouse=True)
def clean_shell(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in {*connections_in(os.environ), "AZURE_ENV_NAME"}:
        monkeypatch.delenv(name, raising=False)


@pytest.mark.parametrize(("name", "value"), CONNECTIONS)
def test_another_account_is_refused_and_the_same_account_is_accepted(tmp_path, name, value):
    file = select_azd_environment(tmp_path, PROD)
    same = find_target(tmp_path, {name: value.format("prod", SECRET)})
    assert (same.file, same.conflicts) == (file, ())
    with pytest.raises(InvalidRequest) as raised:
        find_target(tmp_path, {name: value.format("staging", SECRET)}).require_unambiguous()
    message = str(raised.value)
    assert [part in message for part in (name, f"--settings {file}", "--from-env", SECRET)] == [True, True, True, False]


@pytest.mark.parametrize("value", ["UseDevelopmentStorage=true", SECRET])
def test_a_connection_without_an_address_is_refused(tmp_path, value):
    select_azd_environment(tmp_path, PROD)
    with pytest.raises(InvalidRequest, match="AzureWebJobsStorage") as raised:
        find_target(tmp_path, {"AzureWebJobsStorage": value}).require_unambiguous()
    assert value not in str(raised.value)


def test_variables_that_select_no_account_of_the_app_are_ignored(tmp_path):
    file = select_azd_environment(tmp_path, PROD | {"PaymentsUrl": "https://a.example"})
    shell = {
        "CosmosConnection": "",
        "CosmosConnection__clientId": "1",
        "PaymentsUrl": "https://b.example",
        "OtherProject__fullyQualifiedNamespace": "other.servicebus.windows.net",
    }
    target = find_target(tmp_path, shell)
    assert (target.file, target.conflicts) == (file, ())


def test_dev_and_explicit_options_take_precedence(tmp_path):
    file, shell = select_azd_environment(tmp_path, PROD), {"AzureWebJobsStorage__accountName": "staging"}
    write_settings(tmp_path / DEV_SETTINGS, {}, Pid=os.getpid())
    assert find_target(tmp_path, shell).is_dev
    assert find_target(tmp_path, shell, file).settings == PROD
    assert find_target(tmp_path, shell, from_env=True).settings == shell


async def test_from_env_needs_connections_and_excludes_settings(tmp_path):
    file = select_azd_environment(tmp_path, {})
    for options, cause in (((), "no connection"), (("--settings", file), "not both")):
        ran = await run(*APP_OPTION, "--from-env", *options, "status")
        assert (ran.code, cause in ran.err) == (2, True)


def test_a_command_that_needs_no_target_can_still_suggest_a_command(tmp_path):
    select_azd_environment(tmp_path, PROD).unlink()
    assert Invocation("cli", Output()).command_line(["topology"]) == "cli topology"


async def test_replay_writes_nothing_until_an_option_selects_the_database(hotel, tmp_path, monkeypatch):
    for name, value in hotel.cli.settings.items():
        monkeypatch.setenv(name, value)
    (tmp_path / "m.jsonl").write_text(json.dumps(dated({"messageId": "m", "body": {"room": "1"}})))
    replay = (*APP_OPTION, "replay", "bookings", "m.jsonl")
    async with Cosmos.serving(topology=tmp_path / "topology.json") as cosmos:
        settings = hotel.cli.settings | {"CosmosConnection": cosmos.connection_string}
        file, prod = select_azd_environment(tmp_path, settings), Services.of(app, Target("prod", settings))

        async def written() -> tuple[bool, bool]:
            return bool(await hotel.nights("1")), bool(await prod.runtime.stores["rooms"].read("1", "total"))

        try:
            ran = await run(*replay)
            assert (ran.code, ran.out, "--from-env" in ran.err) == (2, "", True)
            assert await written() == (False, False)
            assert ((await run(*replay, "--from-env")).code, await written()) == (0, (True, False))
            assert ((await run(*replay, "--settings", file)).code, await written()) == (0, (True, True))
        finally:
            await prod.close()


@pytest.fixture
async def conflict(hotel, tmp_path, monkeypatch):
    await hotel.park(booking("2"), "e")
    (tmp_path / "body.json").write_bytes(booking("1"))
    (tmp_path / "m.jsonl").write_text(json.dumps(dated({"messageId": "m", "body": {"room": "1"}})))
    select_azd_environment(tmp_path, hotel.cli.settings)
    monkeypatch.setenv("AzureWebJobsStorage", "UseDevelopmentStorage=true")


@pytest.mark.parametrize(
    ("command", "shown"),
    [
        ("status --without hubs --without logs --without health", "azd environment prod"),
        ("parked list", "azd environment prod"),
        ("parked discard --all --dry-run", "azd environment prod"),
        ("replay bookings m.jsonl --dry-run", "Missing"),
    ],
)
async def test_a_command_that_only_reads_uses_the_azd_environment_with_a_note(conflict, command, shown):
    ran = await run(*APP_OPTION, *command.split(), "--json")
    assert (ran.code in (0, 1), shown in ran.out, "error" in ran.json) == (True, True, False), ran
    note = ran.err.splitlines()[0]
    assert (note.startswith("Note: "), "AzureWebJobsStorage" in note) == (True, True)


@pytest.mark.parametrize(
    "command",
    ["send bookings body.json", "replay bookings m.jsonl", "parked discard --all --why Fixed", "doctor"],
)
async def test_a_command_that_writes_is_refused(hotel, conflict, command):
    ran = await run(*APP_OPTION, *command.split())
    assert (ran.code, "--from-env" in ran.err.splitlines()[-1]) == (2, True), ran
    assert (await find_actions(hotel.services), hotel.counts(), await hotel.nights("1")) == ([], (0, 0), 0)


async def test_the_audit_that_every_change_in_the_console_needs_is_refused(conflict, tmp_path):
    services = Services.of(app, find_target(tmp_path, os.environ))
    try:
        with pytest.raises(InvalidRequest, match="--from-env"):
            await Audit.begin(services, "Fixed.")
    finally:
        await services.close()


async def test_a_suggested_command_keeps_from_env(hotel, tmp_path, monkeypatch):
    for name, value in hotel.cli.settings.items():
        monkeypatch.setenv(name, value)
    select_azd_environment(tmp_path, {})
    await hotel.deliver(booking("1", fault="Refused"), "m", "stays")
    listed = await run("--from-env", *APP_OPTION, "sessions", "list")
    ran = await run(*with_reason(shlex.split(listed.out.splitlines()[-1])[1:]))
    assert (ran.code, ran.out.startswith("Target: environment variables (")) == (0, True)
