"""Writes the settings file that "Without azd" shows, and uses it."""

import json
import re
import shlex
from contextlib import AsyncExitStack

from shared.operations.environment.services import Services
from shared.operations.environment.target import find_target
from shared.operations.history.duplicates import duplicates
from tests.docs.pages import path_of
from tests.infra.test_environments import azure, checkout  # noqa: F401
from tests.support.terminal import run

from .test_live import APP, app, world  # noqa: F401

FILE = "shop-dev.settings.json"
PAGE = path_of("deployment-options.md").read_text()
TELEMETRY = "APPLICATIONINSIGHTS_CONNECTION_STRING"


def settings_from(outputs):
    (text,) = re.findall(rf'(?ms)^```json title="{FILE}"\n(.*?)^```$', PAGE)
    return json.loads(re.sub(r"<(\w+)>", lambda placeholder: outputs[placeholder[1]], text))


def outputs_of(local, address):
    """Return the outputs for the local services, with `address` for each connection."""
    addresses = dict.fromkeys(re.findall(r"<(\w+__\w+)>", PAGE), address)
    own = {"SERVICE_API_URI": str(local.server.make_url("")), TELEMETRY: local.monitor.connection_string}
    return addresses | own | {"AZURE_TENANT_ID": "tenant"}


def test_the_file_has_what_the_hook_writes_from_the_same_deployment(azure, checkout):  # noqa: F811
    shop = checkout("shop")
    shop.run("azd env set MAX_CENTS 10000", "azd provision")
    by_hook = json.loads((shop.folder / ".azure/dev/settings.json").read_text())
    del by_hook["Values"]["FUNCTIONS_WORKER_RUNTIME"]  # No command reads it.

    (outputs,) = azure.outputs.values()
    by_hand = settings_from(outputs)
    assert by_hand["Values"].items() >= by_hook["Values"].items()
    assert by_hand["AppUrl"] == by_hook["AppUrl"]
    assert by_hand["TenantId"] == by_hook["TenantId"]


async def test_status_finds_a_failing_message(world, monkeypatch):  # noqa: F811
    settings = settings_from(outputs_of(world, address=""))
    # The stand-ins take keys, so each connection that the file names gets a connection string.
    connections = {name.partition("__")[0] for name in settings["Values"] if "__" in name}
    settings["Values"] |= {name: world.settings[name] for name in connections}
    (world.folder / FILE).write_text(json.dumps(settings))
    monkeypatch.chdir(world.folder)
    await world.send("queue")
    await world.fail("queue")

    (command,) = re.findall(rf"`idempotent-consumers (status .*{FILE})`", PAGE)
    ran = await run("--app", APP, *shlex.split(command), "--json")
    assert ran.code == 1
    assert [group["description"] for group in ran.json["groups"]] == ["KeyError. Message m."]
    assert ran.json["unknown"] == []


async def test_a_deployed_app_without_log_records_counts_as_quiet(world):  # noqa: F811
    """With a deployed target's own file, no records can also mean that the app exports none."""
    (world.folder / FILE).write_text(json.dumps(settings_from(outputs_of(world, address="shop.invalid"))))
    target = find_target(world.folder, {}, world.folder / FILE)
    assert target.is_deployed

    async with AsyncExitStack() as opened:
        services = Services.of(app, target)
        opened.push_async_callback(services.close)
        assert (await duplicates(services))["queue"] == "no deliveries"
