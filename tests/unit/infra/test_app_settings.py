"""The settings of the deployed app: those that triggers and code read, keyless, and no other."""

import re

from .tree import ROOT, at, files

FILES = files()
SETTINGS = FILES["function-app"].variables["commonSettings"]
# The first part of a keyless connection, by connection ("Connections" and the pages of the two extensions).
PLACE = {
    "AzureWebJobsStorage": "accountName",
    "ServiceBusConnection": "fullyQualifiedNamespace",
    "EventHubConnection": "fullyQualifiedNamespace",
    "CosmosConnection": "accountEndpoint",
}
# "App settings reference": on Flex Consumption these are refused, or come from functionAppConfig.
NOT_ON_FLEX = re.compile(
    "FUNCTIONS_WORKER_RUNTIME|FUNCTIONS_EXTENSION_VERSION|FUNCTIONS_WORKER_PROCESS_COUNT|WEBSITE_RUN_FROM_PACKAGE"
    "|WEBSITE_CONTENT.*|SCM_DO_BUILD_DURING_DEPLOYMENT|ENABLE_ORYX_BUILD"
)


def test_telemetry_settings_are_those_that_the_page_explains():
    """docs/reference/telemetry.md is where names are defined."""
    page = (ROOT / "docs" / "reference" / "telemetry.md").read_text().partition("## App settings")[2]
    explained = set(re.findall(r"^\| `(\w+)` \|", page, re.MULTILINE))
    others = {"AZURE_CLIENT_ID"}
    assert explained == {name for name in SETTINGS if "__" not in name} - others
    for value in re.findall(r"`((?:[\w.]+,)+\w+)`", page):
        assert value in SETTINGS.values()


def test_nothing_is_set_that_the_plan_refuses():
    """On Flex Consumption the runtime is part of the app's configuration."""
    assert [name for name in SETTINGS if NOT_ON_FLEX.fullmatch(name)] == []
    site = FILES["function-app"].the("Microsoft.Web/sites").body
    assert at(site, "properties.siteConfig.linuxFxVersion") is None


def test_the_package_is_fetched_by_identity():
    """No connection string for the container that the package lies in."""
    storage = at(
        FILES["function-app"].the("Microsoft.Web/sites").body, "properties.functionAppConfig.deployment.storage"
    )
    assert at(storage, "authentication.type") == "UserAssignedIdentity"
    assert "storageAccountConnectionStringName" not in storage["authentication"]


def test_people_get_the_same_names_from_azd():
    """`azd env get-values` gives a signed-in person what the code reads, without the app's identity."""
    places = {f"{connection}__{place}" for connection, place in PLACE.items()}
    assert {name for name in FILES["main"].outputs if "__" in name} == places
