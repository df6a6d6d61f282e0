"""Tests the app settings that the templates give the function app."""

import re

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
# Flex Consumption rejects these settings or has replaced them with functionAppConfig.
# The source is "App settings reference" in the Azure Functions documentation.
NOT_ON_FLEX = re.compile(
    "FUNCTIONS_WORKER_RUNTIME|FUNCTIONS_EXTENSION_VERSION|FUNCTIONS_WORKER_PROCESS_COUNT|WEBSITE_RUN_FROM_PACKAGE"
    "|WEBSITE_CONTENT.*|SCM_DO_BUILD_DURING_DEPLOYMENT|ENABLE_ORYX_BUILD"
)


def test_telemetry_settings_match_the_reference_table():
    page = (ROOT / "docs" / "reference" / "telemetry.md").read_text().partition("## App settings")[2]
    documented = set(re.findall(r"^\| `(\w+)` \|", page, re.MULTILINE))
    others = {"AZURE_CLIENT_ID"}
    assert documented == {name for name in SETTINGS if "__" not in name} - others
    for value in re.findall(r"`((?:[\w.]+,)+\w+)`", page):
        assert value in SETTINGS.values()


def test_no_setting_is_unsupported_on_flex_consumption():
    assert [name for name in SETTINGS if NOT_ON_FLEX.fullmatch(name)] == []
    site = FILES["function-app"].the("Microsoft.Web/sites").body
    assert at(site, "properties.siteConfig.linuxFxVersion") is None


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
