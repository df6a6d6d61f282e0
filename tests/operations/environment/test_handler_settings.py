"""Tests that a command runs a handler with the deployed app settings, or not at all."""

import json
import os
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from shared.app import Setting, SettingsError
from shared.app.settings.connections import CosmosSettings
from shared.cli.terminal.invocation import Invocation
from shared.cli.terminal.output import Output
from shared.idempotency import SystemClock
from shared.operations.audit.trail import Audit, find_actions
from shared.operations.environment.services import Services
from shared.operations.environment.target import find_target
from shared.operations.errors import InvalidRequest
from shared.operations.failed_messages.model import Selection
from shared.operations.failed_messages.repair.resubmission import Resubmission
from shared.operations.failed_messages.sources.parked import ParkedEvents
from tests.support.hotel import booking
from tests.support.replay_entries import dated
from tests.support.terminal import WHY, run

from ..settings_app import APP_SETTINGS, app
from .test_exported_connections import clean_shell, select_azd_environment, write_settings  # noqa: F401

APP = "tests.operations.settings_app:app"
DEPLOYED = {"Currency": "JPY", "Fee": "3"}
REFERENCES = ["akvs://subscription/vault/name", "@Microsoft.KeyVault(SecretUri=https://v.vault.azure.net/secrets/n)"]


@pytest.fixture
def deploy(hotel, tmp_path, monkeypatch):
    monkeypatch.setenv("AZURE_ENV_NAME", "prod")

    def deploy(settings, marked=True) -> Path:
        file = select_azd_environment(tmp_path, {})
        return write_settings(file, hotel.cli.settings | settings, **({"DeployedValues": True} if marked else {}))

    (tmp_path / "m.jsonl").write_text(json.dumps(dated({"messageId": "m", "body": {"room": "1"}})))
    return deploy


@pytest.fixture(params=["replay", "resubmit"])
async def command(request, hotel):
    if request.param == "replay":
        return "--app", APP, "replay", "bookings", "m.jsonl"
    return "--app", APP, "parked", "resubmit", await hotel.park(booking("1"), "e"), *WHY


async def price(hotel):
    document = await hotel.rooms.read("1", "price")
    return document and document.body["text"]


async def test_only_deployed_values_reach_a_handler(hotel, deploy, command, tmp_path, monkeypatch):
    write_settings(tmp_path / "local.settings.json", {"Currency": "local", "Fee": "local"})
    for name in DEPLOYED:
        monkeypatch.setenv(name, "shell")
    for settings, marked, cause in (
        ({"Currency": "USD", "Fee": "0"}, False, "Fee holds a default"),
        ({"Currency": "JPY"}, True, "Fee is missing"),
        (DEPLOYED | {"Unlisted": REFERENCES[1]}, True, "Unlisted is a reference"),
    ):
        file = deploy(settings, marked)
        for options in ((), ("--settings", file)):
            ran = await run(*command, *options)
            assert (ran.code, cause in ran.err, "operator.json" in ran.err) == (2, True, True), ran
    assert (await price(hotel), await find_actions(hotel.services)) == (None, [])
    deploy(DEPLOYED)
    assert ((await run(*command)).code, await price(hotel)) == (0, "3 JPY")


UNKNOWN_CURRENCY = [{"Fee": "3"}, DEPLOYED | {"Currency": REFERENCES[0]}]


@pytest.mark.parametrize("settings", UNKNOWN_CURRENCY)
async def test_a_declared_setting_stops_only_a_handler_that_reads_it(hotel, deploy, command, settings, monkeypatch):
    monkeypatch.setattr("shared.operations.failed_messages.copies.redelivery.RETRY_BUDGET", 0)
    monkeypatch.setenv("Currency", "shell")
    deploy(settings)
    ran = await run(*command)
    error = ran.err.splitlines()[-1]
    assert (ran.code, await price(hotel)) == (2, None), ran
    assert [part in error for part in ("Currency", "operator.json", "Cannot connect")] == [True, True, False]
    assert ((await run("--app", APP, "replay", "cleaning", "m.jsonl")).code, await price(hotel)) == (0, "free")


async def test_replay_does_not_wait_for_a_setting(hotel, deploy, monkeypatch):
    sleep = AsyncMock(side_effect=AssertionError("The replay waited."))
    monkeypatch.setattr(SystemClock, "sleep", sleep)
    deploy({"Fee": "3"})
    ran = await run("--app", APP, "replay", "bookings", "m.jsonl")
    assert (ran.code, sleep.await_count) == (2, 0)


@pytest.mark.parametrize("settings", UNKNOWN_CURRENCY)
async def test_a_handler_with_effects_does_not_start_without_a_declared_setting(hotel, deploy, settings):
    replay = ("--app", APP, "replay", "charges", "m.jsonl")
    deploy(settings)
    ran = await run(*replay)
    assert (ran.code, "Currency is" in ran.err, await find_actions(hotel.services)) == (2, True, [])
    deploy(DEPLOYED)  # Neither the signing secret nor the setting of another function is needed.
    assert ((await run(*replay)).code, await price(hotel)) == (0, "JPY")


async def test_the_advice_works_for_the_file_of_an_earlier_release(hotel, deploy, command):
    file = deploy({"Currency": "USD", "Fee": "0"}, marked=False)
    assert (await run("--app", APP, "parked", "list")).code == 0
    copy = write_settings(file.with_name("operator.json"), hotel.cli.settings | DEPLOYED)
    assert ((await run(*command, "--settings", copy)).code, await price(hotel)) == (0, "3 JPY")


async def test_a_disabled_function_does_not_run_with_its_placeholder(hotel, deploy):
    deploy(DEPLOYED | {"MailUrl": "https://mail.invalid", "AzureWebJobs.mail.Disabled": "true"})
    ran = await run("--app", APP, "replay", "mail", "m.jsonl")
    assert (ran.code, "MailUrl" in ran.err, await price(hotel)) == (2, True, None)


async def test_the_resubmission_that_the_console_uses_refuses_in_its_preview(hotel, deploy, tmp_path):
    await hotel.park(booking("1"), "e")
    deploy({"Currency": "JPY"})
    services = Services.of(app, find_target(tmp_path, {}))
    try:
        source = ParkedEvents(services)
        for audit in (None, Audit(services, "operator", "Fixed.")):
            with pytest.raises(InvalidRequest, match="Fee is missing"):
                await Resubmission(services=services, source=source, audit=audit).run(
                    await source.find(Selection()), print
                )
    finally:
        await services.close()


def test_an_import_finds_every_listed_setting_but_no_reference_or_value_of_the_shell(tmp_path, monkeypatch):
    (tmp_path / "topology.json").write_text(json.dumps({"deployment": {"appSettings": APP_SETTINGS}}))
    select_azd_environment(tmp_path, {"Currency": REFERENCES[0]})
    monkeypatch.setenv("SigningSecret", "shell")
    with Invocation("", Output()).exported_settings():
        assert [os.environ[name] for name in ("Currency", "Fee", "SigningSecret")] == ["", "0", ""]


@pytest.mark.parametrize("value", [*REFERENCES, " @microsoft.keyvault(VaultName=v;SecretName=n)"])
def test_the_running_app_refuses_an_unresolved_reference(value):
    for name, read in (("ApiKey", Setting("ApiKey").read), ("CosmosConnection", CosmosSettings.read)):
        with pytest.raises(SettingsError, match=f"{name}: .* unresolved Key Vault") as raised:
            read({name: value})
        assert value not in str(raised.value)
