"""Takes projects with an existing namespace through the fake azd. Resource Manager fails any write to it."""

import json
import re

import pytest

from tests.docs.pages import path_of, source_of
from tests.manual.transcript import matches
from tests.support.recipes import unchained
from tests.support.source_folders import copy_sources
from tests.support.terminal import run_in

from .namespace_owner import BUS, STREAMS, Owner
from .resource_manager import HISTORY
from .test_environments import advice, azure, checkout  # noqa: F401
from .topologies import HUB, HUBS, QUEUES
from .tree import ROOT

GUIDE = "existing-resources.md"
ADDRESS = "ServiceBusConnection__fullyQualifiedNamespace"
HOST = "platform-bus.servicebus.windows.net"
NEW_NAMESPACE = "new, empty Service Bus namespace"
NO_ALERT = "No alert watches"


@pytest.fixture(autouse=True)
def owner(azure):  # noqa: F811
    yield Owner(azure)
    assert azure.refused == []


@pytest.fixture
def shop(checkout):  # noqa: F811
    """Provide a project with a queue and event hubs, whose address for Service Bus can also come from a variable."""
    project = checkout("shop")
    topology = QUEUES | HUBS | {"deployment": {"appSettings": {ADDRESS: {"variable": "BUS_HOST"}}}}
    (project.folder / "topology.json").write_text(json.dumps(topology))
    return project


def settings_file(project):
    return json.loads((project.folder / ".azure/dev/settings.json").read_text())["Values"]


def test_the_guides_second_service_is_deployed_once_its_request_is_fulfilled(azure, checkout, owner, tmp_path):  # noqa: F811
    billing = checkout("billing", new=None)
    billing.environment["PYTHONPATH"] = str(ROOT)  # The real command line.
    assert run_in(tmp_path, "init", "billing").code == 0
    copy_sources(tmp_path / "billing", billing.folder)
    (billing.folder / "infra/hooks/prepackage.py").write_text("")
    (billing.folder / "function_app.py").write_text(source_of("examples/billing/function_app.py"))
    (billing.folder / "topology.json").unlink()
    assert run_in(billing.folder, "topology").code == 0

    guide = path_of(GUIDE).read_text()
    first, second = re.findall(r"(?s)```sh\n(.*?)```", guide)
    first = first.replace("<address>", "billing@example.org")
    *preparation, up = map(unchained, first.replace("<project>", "billing").replace("<id>", BUS).splitlines())
    billing.run(*preparation)
    stop = billing.refusal(up)
    assert matches("..." + re.search(r"(?s)```text\n(.*?)```", guide)[1], stop), stop
    assert azure.changes == [("provision", "rg-billing-dev")]

    owner.fulfil(stop)
    assert "Warning" not in billing.run(second.partition(" && ")[0])
    assert azure.settings("rg-billing-dev")[ADDRESS] == HOST
    billing.run("azd down --purge")
    assert [change for change, _ in azure.changes] == ["provision", "upload", "delete"]


def test_operators_get_the_ids_of_existing_namespaces_and_a_warning(azure, shop):  # noqa: F811
    shop.azd.set(SERVICE_BUS_NAMESPACE_ID=BUS, EVENT_HUBS_NAMESPACE_ID=STREAMS)
    output = shop.run("azd provision")
    assert (NO_ALERT in output, "new, empty" in output) == (True, False)
    expected = {"EXISTING_SERVICE_BUS": BUS, "EXISTING_EVENT_HUBS": STREAMS, ADDRESS: HOST}
    assert settings_file(shop).items() >= expected.items()

    azure[f"{azure.app('rg-dev')['id']}/config/appsettings/list"] = 403
    shop.run("azd hooks run postprovision")
    assert settings_file(shop).items() >= expected.items()


@pytest.mark.parametrize(
    ("groups", "consumers", "variables", "is_warned"),
    [
        ({"rates": "ab", "audit": ""}, ["rates/a", "rates/b"], {}, False),
        ({"rates": "a", "scans": "a"}, [], {}, False),
        ({"rates": "ab", "scans": "a"}, ["rates/a", "rates/b", "scans/a"], {}, True),
        ({"rates": "ab"}, ["rates/a", "billing"], {}, True),
        ({"rates": "ab"}, ["rates/a"], {}, True),
        ({"rates": "ab"}, ["rates/a", "rates/b"], {"TRIAL": "True"}, True),
    ],
    ids=["two consumers", "one group each", "different counts", "name=", "another app's group", "trial"],
)
def test_provisioning_names_a_hub_on_which_no_alert_sees_a_stall(shop, groups, consumers, variables, is_warned):
    hubs = {name: HUB | {"consumerGroups": list(letters)} for name, letters in groups.items()}
    topology = {"eventHubs": hubs, "deployment": {"keys": {name: {} for name in consumers}}}
    (shop.folder / "topology.json").write_text(json.dumps(topology))
    shop.azd.set(**variables)

    named = re.findall(r"consumer groups of (.*?), so they can miss a stopped consumer", shop.run("azd provision"))
    assert named == (["rates"] if is_warned else [])


def test_each_move_to_another_namespace_must_be_allowed(azure, shop):  # noqa: F811
    output = shop.run("azd provision")
    assert (NO_ALERT in output, NEW_NAMESPACE in output) == (False, True)

    for namespace in (BUS, f"{BUS}-2", ""):
        left = azure.settings("rg-dev")[ADDRESS]
        azure[HISTORY].clear()
        shop.azd.set(SERVICE_BUS_NAMESPACE_ID=namespace)
        refusal = shop.refusal("azd provision")
        assert f"would leave {left}" in refusal

        assert NEW_NAMESPACE not in shop.run(advice(refusal, "azd env set ALLOW_UNSET"), "azd provision")
        assert azure.settings("rg-dev").get("EXISTING_SERVICE_BUS", "") == namespace


def test_an_address_is_replaced_by_the_variable_that_its_warning_names(azure, shop):  # noqa: F811
    shop.azd.set(BUS_HOST=HOST)
    variable = re.search(r"Set (\w+) instead", shop.run("azd provision"))[1]

    shop.azd.set(**{variable: BUS})
    assert f"Both {variable} and {ADDRESS}" in shop.refusal("azd provision")

    shop.azd.set(BUS_HOST="")
    shop.run("azd provision")
    assert azure.settings("rg-dev")[ADDRESS] == HOST


@pytest.mark.parametrize(
    ("value", "text"),
    [
        (HOST, "must be a resource id"),
        (STREAMS, "must be a resource id"),
        (f"{BUS}/topics/events", "must be a resource id"),
        (BUS.replace("theirs", "s").replace("rg-platform", "RG-dev"), "`azd down` would delete"),
        (BUS, "has no effect in an app without a queue"),
    ],
)
def test_an_unusable_variable_stops_the_provisioning(azure, checkout, value, text):  # noqa: F811
    project = checkout("shop")
    project.azd.set(SERVICE_BUS_NAMESPACE_ID=value)
    assert text in project.refusal("azd provision")
    assert azure.changes == []


def test_a_project_with_the_azure_yaml_and_parameters_of_0_6_0_still_deploys(azure, shop, files_of):  # noqa: F811
    (shop.folder / "azure.yaml").write_text(files_of("962061fe")["init/azure.yaml"])
    shop.edit("infra/main.parameters.json", r'.*"(projectName|\w+NamespaceId)".*\n', "")
    shop.run("azd up")
    assert azure.changes == [("provision", "rg-dev"), ("upload", "rg-dev")]

    shop.azd.set(SERVICE_BUS_NAMESPACE_ID=BUS)
    assert "main.parameters.json would ignore SERVICE_BUS_NAMESPACE_ID" in shop.refusal("azd provision")
    shop.edit("infra/main.bicep", r".*EXISTING_SERVICE_BUS.*\n", "")
    assert "main.bicep would ignore SERVICE_BUS_NAMESPACE_ID" in shop.refusal("azd provision")
