"""Tests the hooks that read what is in Azure: the operators' settings file, provisioning and deployment."""

import base64
import json
from datetime import date
from importlib import import_module
from pathlib import Path

import pytest

from .resource_manager import HISTORY, SETTINGS, SITES, VAULTS, vault
from .test_hooks import set_variables

FEE = {"Fee": {"variable": "FEE", "default": "0", "requiredBy": ["charge"]}}
REFERENCE = "@Microsoft.KeyVault(VaultName=Keys;SecretName=fee)"


@pytest.fixture
def azure(resource_manager):
    set_variables(AZURE_SUBSCRIPTION_ID="s", AZURE_ENV_NAME="dev", AzureWebJobsStorage__accountName="account")
    declare(FEE)
    return resource_manager


def declare(settings, **topology):
    Path("topology.json").write_text(json.dumps(topology | {"deployment": {"appSettings": settings}}))


def record(**content):
    return {"PROVISIONED": base64.b64encode(json.dumps(content).encode()).decode()}


def written():
    import_module("local_settings").main()
    return json.loads(Path(".azure/dev/settings.json").read_text())["Values"]


def provision():
    import_module("preprovision").set_variables(date(2027, 1, 9))
    return [
        json.loads(base64.b64decode(Path("variables", name).read_text()))
        for name in ("APP_VARIABLES", "VAULT_REFERENCES")
    ]


def test_operators_get_the_deployed_value_and_neither_the_default_nor_the_local_variable(azure):
    azure.provisioned({"Fee": "3", "Undeclared": "x", "AzureWebJobs.mail.Disabled": "true"})
    set_variables(FEE="4")
    values = written()
    assert (values["Fee"], values["AzureWebJobs.mail.Disabled"]) == ("3", "true")
    assert not values.keys() & {"Undeclared", "AzureWebJobs.charge.Disabled"}


@pytest.mark.parametrize(
    ("name", "value"),
    [("Fee", REFERENCE), ("Fee", "akvs://s/v/n"), ("ApiKey", "x"), ("Db", "Password=x"), ("Db", "amqp://a:b@host")],
)
def test_a_secret_is_left_out_of_the_settings_file(azure, capsys, name, value):
    declare({name: {"default": "0"}})
    azure.provisioned({name: value})
    assert name not in written()
    assert f"secret or unknown: {name}." in capsys.readouterr().out


def test_an_operator_who_cannot_read_app_settings_gets_only_the_names_of_resources(azure):
    azure.provisioned(403, outputs=record(names={"Stage": "prod"}))
    values = written()
    assert (values["Stage"], values.get("Fee")) == ("prod", None)
    azure[SITES] = 503
    assert not written().keys() & {"Stage", "Fee"}


def test_a_secret_from_azd_becomes_a_key_vault_reference_that_the_app_may_read(azure):
    azure[VAULTS] = [vault("other"), vault("Keys")]
    set_variables(FEE="akvs://s/Keys/fee")
    secret = {"subscription": "s", "group": "rg-keys", "vault": "keys", "name": "fee"}
    assert provision() == [{"Fee": REFERENCE}, [secret]]


@pytest.mark.parametrize(
    ("value", "error"),
    [("akvs://s/gone/fee", "gone was not found"), ("akvs://s/old/fee", "access policies"), ("akvs://s/a;b", "form")],
)
def test_a_secret_that_the_app_could_not_read_stops_provisioning(azure, value, error):
    azure[VAULTS] = [vault("old", rbac=False)]
    set_variables(FEE=value)
    with pytest.raises(SystemExit, match=error):
        provision()


@pytest.mark.parametrize(
    ("settings", "parameters", "name"),
    [
        ({}, {"privateNetworking": True}, "PRIVATE_NETWORKING"),
        ({}, {"alertEmail": "ops@example.org"}, "ALERT_EMAIL"),
        ({}, {"targetBasedScaling": False}, "TARGET_BASED_SCALING"),
        ({"Fee": "hunter2"}, {}, "FEE"),
        ({"FromThePortal": "hunter2"}, {}, "FromThePortal"),
        ({"Other__accountName": "hunter2"}, {}, "Other__accountName"),
        ({"AzureWebJobs.mail.Disabled": "true"}, {}, "AzureWebJobs.mail.Disabled"),
    ],
)
def test_provisioning_drops_a_value_only_when_it_is_told_to(azure, settings, parameters, name):
    azure.provisioned({}, {"trial": True})
    azure.provisioned(settings, parameters)
    azure.provisioned(settings, {}, state="Failed")
    with pytest.raises(SystemExit, match=f"ALLOW_UNSET {name}$") as refusal:
        provision()
    assert "hunter2" not in str(refusal.value)
    set_variables(ALLOW_UNSET=f"OTHER,{name}")
    assert provision() == [{}, []]


def test_explicit_values_and_a_new_default_are_provisioned(azure, capsys):
    earlier = {"deployment": {"appSettings": {"Fee": {"default": "1"}}}}
    settings = {"Fee": "1", "AZURE_CLIENT_ID": "c", "AzureWebJobs.charge.Disabled": "true"}
    azure.provisioned(settings, {"trial": True, "monthlyBudget": 0, "principalId": "p"}, record(topology=earlier))
    set_variables(TRIAL="false")
    assert provision() == [{}, []]
    assert "changes the value of the app setting Fee" in capsys.readouterr().out


@pytest.mark.parametrize("path", [SITES, SETTINGS, HISTORY])
def test_nothing_is_provisioned_or_deployed_if_azure_cannot_be_read(azure, path):
    azure.provisioned({})
    azure[path] = 403
    for hook in (provision, import_module("predeploy").main):
        with pytest.raises(SystemExit, match=r"Cannot compare.*403"):
            hook()


def test_a_deployment_needs_everything_in_topology_json_but_may_use_less(azure):
    provisioned = {"queues": {"a": {"maxDeliveryCount": 10}, "b": {}}, "containers": {"c": {"indexedPaths": ["/x/?"]}}}
    not_provisioned = import_module("drift").not_provisioned
    declare({}, queues={"a": {"maxDeliveryCount": 10}}, containers={"c": {"indexedPaths": []}})
    assert not_provisioned(provisioned) == []
    declare(FEE, queues={"a": {"maxDeliveryCount": 9}}, containers={"c": {"indexedPaths": ["/y/?"]}}, topics={"t": {}})
    changes = ["queues.a.maxDeliveryCount", "/y/? in containers.c.indexedPaths", "topics.t"]
    assert not_provisioned(provisioned) == [*changes, "deployment.appSettings.Fee"]
