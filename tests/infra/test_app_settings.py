"""Tests the app settings that the templates give the function app."""

import re
from types import SimpleNamespace

import pytest

from local.stack.monitor import Monitor

from .tree import ROOT, at, files

FILES = files()
SETTINGS = FILES["function-app"].variables["commonSettings"]
# For each identity-based connection, the suffix of the app setting (`<connection>__<suffix>`) that names its endpoint.
# The sources are "Connections" in the Azure Functions documentation and the reference page of each binding extension.
ADDRESS_PROPERTY = {
    "AzureWebJobsStorage": "accountName",
    "ServiceBusConnection": "fullyQualifiedNamespace",
    "EventHubConnection": "fullyQualifiedNamespace",
    "CosmosConnection": "accountEndpoint",
}
# The app settings and site properties that Microsoft Learn lists under "Flex Consumption plan deprecations", in
# "App settings reference for Azure Functions". Resource Manager can refuse to create an app that has one.
SETTINGS_NOT_ON_FLEX = [
    "ENABLE_ORYX_BUILD", "FUNCTIONS_EXTENSION_VERSION", "FUNCTIONS_MAX_HTTP_CONCURRENCY",
    "FUNCTIONS_WORKER_DYNAMIC_CONCURRENCY_ENABLED", "FUNCTIONS_WORKER_PROCESS_COUNT", "FUNCTIONS_WORKER_RUNTIME",
    "FUNCTIONS_WORKER_RUNTIME_VERSION", "SCM_DO_BUILD_DURING_DEPLOYMENT", "WEBSITE_CONTENTAZUREFILECONNECTIONSTRING",
    "WEBSITE_CONTENTOVERVNET", "WEBSITE_CONTENTSHARE", "WEBSITE_DNS_SERVER",
    "WEBSITE_MAX_DYNAMIC_APPLICATION_SCALE_OUT", "WEBSITE_NODE_DEFAULT_VERSION", "WEBSITE_RUN_FROM_PACKAGE",
    "WEBSITE_SKIP_CONTENTSHARE_VALIDATION", "WEBSITE_VNET_ROUTE_ALL",
]  # fmt: skip
PROPERTIES_NOT_ON_FLEX = [
    "alwaysOn", "containerSize", "ftpsState", "functionAppScaleLimit", "isReserved", "isXenon", "javaVersion",
    "linuxFxVersion", "netFrameworkVersion", "powerShellVersion", "preWarmedInstanceCount", "use32BitWorkerProcess",
    "vnetBackupRestoreEnabled", "vnetContentShareEnabled", "vnetImagePullEnabled", "vnetRouteAllEnabled",
    "windowsFxVersion",
]  # fmt: skip


def test_djangos_instrumentation_is_off_in_azure_as_in_a_local_run():
    name = "OTEL_PYTHON_DISABLED_INSTRUMENTATIONS"
    local = Monitor(SimpleNamespace(base="http://127.0.0.1:1"), ROOT, ROOT).settings()
    assert SETTINGS[name] == local[name]
    assert "django" in local[name].split(",")


def test_telemetry_settings_match_the_reference_table():
    page = (ROOT / "docs" / "reference" / "telemetry.md").read_text().partition("## App settings")[2]
    documented = set(re.findall(r"^\| `(\w+)` \|", page, re.MULTILINE))
    others = {"AZURE_CLIENT_ID"}
    assert documented == {name for name in SETTINGS if "__" not in name} - others
    for value in re.findall(r"`((?:[\w.]+,)+\w+)`", page):
        assert value in SETTINGS.values()


@pytest.mark.parametrize("name", FILES)
def test_no_setting_is_unsupported_on_flex_consumption(name):
    """This searches the whole template, because a property can also be set in a variable or a child resource."""
    source = re.sub(r"(?m)^\s*//.*", "", FILES[name].path.read_text())
    words = set(re.findall(r"\w+", source.casefold()))
    assert [each for each in SETTINGS_NOT_ON_FLEX + PROPERTIES_NOT_ON_FLEX if each.casefold() in words] == []


def test_the_package_is_fetched_with_the_managed_identity():
    storage = at(
        FILES["function-app"].the("Microsoft.Web/sites").body, "properties.functionAppConfig.deployment.storage"
    )
    assert at(storage, "authentication.type") == "UserAssignedIdentity"
    assert "storageAccountConnectionStringName" not in storage["authentication"]


def test_outputs_use_the_names_of_the_connection_settings():
    """The Bicep outputs are named like the app settings, so a signed-in user can connect with `azd env get-values`."""
    expected = {f"{connection}__{suffix}" for connection, suffix in ADDRESS_PROPERTY.items()}
    assert {name for name in FILES["main"].outputs if "__" in name} == expected
