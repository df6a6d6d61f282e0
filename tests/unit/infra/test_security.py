"""Identities only, TLS only, and a private network that is one or is not there."""

import re

import pytest

from .tree import at, files, text

FILES = files()
NAMESPACES = {"service-bus": "Microsoft.ServiceBus/namespaces", "event-hubs": "Microsoft.EventHub/namespaces"}
COSMOS = ("cosmos", "Microsoft.DocumentDB/databaseAccounts")
STORAGE = ("storage", "Microsoft.Storage/storageAccounts")
WORKSPACE = ("monitoring", "Microsoft.OperationalInsights/workspaces")
COMPONENT = ("monitoring", "Microsoft.Insights/components")
SITE = ("function-app", "Microsoft.Web/sites")

REQUIRED = [
    *((name, kind, "properties.disableLocalAuth", True) for name, kind in NAMESPACES.items()),
    (*COSMOS, "properties.disableLocalAuth", True),
    (*COSMOS, "properties.disableKeyBasedMetadataWriteAccess", True),
    (*STORAGE, "properties.allowSharedKeyAccess", False),
    (*STORAGE, "properties.defaultToOAuthAuthentication", True),
    (*STORAGE, "properties.allowBlobPublicAccess", False),
    (*WORKSPACE, "properties.features.disableLocalAuth", True),
    (*COMPONENT, "properties.DisableLocalAuth", True),
    *((name, kind, "properties.minimumTlsVersion", "1.2") for name, kind in NAMESPACES.items()),
    (*COSMOS, "properties.minimalTlsVersion", "Tls12"),
    (*STORAGE, "properties.minimumTlsVersion", "TLS1_2"),
    (*STORAGE, "properties.supportsHttpsTrafficOnly", True),
    (*SITE, "properties.httpsOnly", True),
    (*SITE, "properties.siteConfig.minTlsVersion", "1.2"),
    (*SITE, "properties.siteConfig.scmMinTlsVersion", "1.2"),
    (*SITE, "properties.siteConfig.ftpsState", "Disabled"),
]
PRIVATE = "privateNetworking ? 'Disabled' : 'Enabled'"
SHUT = [
    *((name, kind, "properties.publicNetworkAccess") for name, kind in NAMESPACES.items()),
    (*COSMOS, "properties.publicNetworkAccess"),
    (*STORAGE, "properties.publicNetworkAccess"),
    (*WORKSPACE, "properties.publicNetworkAccessForIngestion"),
    (*COMPONENT, "properties.publicNetworkAccessForIngestion"),
]


@pytest.mark.parametrize(("file", "kind", "path", "value"), REQUIRED, ids=lambda one: str(one).split("/")[-1])
def test_only_identities_get_in_and_only_over_tls(file, kind, path, value):
    """Local authentication is off and TLS 1.2 is the least, on every service that has a switch for it."""
    assert at(FILES[file].the(kind).body, path) == value


def test_every_service_with_keys_is_in_the_list_above():
    """A service that is added brings its own switches."""
    known = {kind for _, kind, _, _ in REQUIRED}
    top_level = {one.type for file in FILES.values() for one in file.resources if one.type.count("/") == 1}
    without_keys = {
        "Microsoft.Authorization/roleAssignments",
        "Microsoft.Authorization/locks",
        "Microsoft.Consumption/budgets",
        "Microsoft.Insights/actionGroups",
        "Microsoft.Insights/diagnosticSettings",
        "Microsoft.Insights/metricAlerts",
        "Microsoft.Insights/privateLinkScopes",
        "Microsoft.Insights/scheduledQueryRules",
        "Microsoft.Insights/workbooks",
        "Microsoft.ManagedIdentity/userAssignedIdentities",
        "Microsoft.Network/privateDnsZones",
        "Microsoft.Network/privateEndpoints",
        "Microsoft.Network/virtualNetworks",
        "Microsoft.Resources/resourceGroups",
        "Microsoft.Web/serverfarms",
    }
    assert top_level - without_keys == known


def test_publishing_wants_a_token():
    """No user name and password, neither for FTP nor for the deployment endpoint."""
    policies = FILES["function-app"].made("Microsoft.Web/sites/basicPublishingCredentialsPolicies")
    assert {one.body["name"]: at(one.body, "properties.allow") for one in policies} == {"ftp": False, "scm": False}


@pytest.mark.parametrize("name", FILES)
def test_no_key_is_asked_for(name):
    """Nothing lists keys, takes a secret, or spells a connection string that has one."""
    source = FILES[name].path.read_text()
    assert re.findall(r"\blist\w*\(|@secure|AccountKey|SharedAccessKey|primaryKey", source) == []


def test_no_output_is_secret():
    """The one connection string that is put out says where to send telemetry, and opens nothing: identities do."""
    put_out = [name for name, value in FILES["main"].outputs.items() if "onnectionString" in text(value)]
    assert put_out == ["APPLICATIONINSIGHTS_CONNECTION_STRING"]
    assert at(FILES["monitoring"].the("Microsoft.Insights/components").body, "properties.DisableLocalAuth") is True


@pytest.mark.parametrize(("file", "kind", "path"), SHUT, ids=lambda one: str(one).split("/")[-1])
def test_one_parameter_shuts_every_public_door(file, kind, path):
    """A private network with one service left open is none."""
    assert text(at(FILES[file].the(kind).body, path)) == PRIVATE


def test_the_private_network_has_an_endpoint_for_every_service_it_shuts():
    """Each service, storage with both of the kinds that are used, and telemetry."""
    (targets,) = [FILES["private-network"].variables["services"]]
    assert {(text(one["id"]), one["group"]) for one in targets} == {
        ("storageId", "blob"),
        ("storageId", "table"),
        ("serviceBusId", "namespace"),
        ("eventHubsId", "namespace"),
        ("cosmosId", "Sql"),
        ("monitorScope.id", "azuremonitor"),
    }
    scoped = FILES["private-network"].made("Microsoft.Insights/privateLinkScopes/scopedResources")
    assert {text(at(one.body, "properties.linkedResourceId")) for one in scoped} == {"workspaceId", "componentId"}


def test_the_private_network_depends_on_one_parameter():
    """The module is there or it is not; the app is attached to it or not."""
    (network,) = [module for module in FILES["main"].modules if module.symbol == "privateNetwork"]
    assert network.condition == "(privateNetworking)"
    (app,) = [module for module in FILES["main"].modules if module.symbol == "functionApp"]
    assert text(app.body["params"]["subnetId"]).startswith("privateNetworking ? ")
    assert text(at(FILES["service-bus"].the("Microsoft.ServiceBus/namespaces").body, "sku.name")) == (
        "privateNetworking ? 'Premium' : 'Standard'"
    )


def test_a_network_of_ones_own_is_made_or_brought():
    """With two subnets given no network is made; with zones kept elsewhere none is made either."""
    network = FILES["private-network"]
    assert network.the("Microsoft.Network/virtualNetworks").condition == "(makeNetwork)"
    assert text(network.variables["makeNetwork"]) == "empty(appSubnetId) || empty(endpointSubnetId)"
    assert text(network.outputs["appSubnetId"]) == "makeNetwork ? network::app.id : appSubnetId"
    for kind in ("privateDnsZones", "privateDnsZones/virtualNetworkLinks", "privateEndpoints/privateDnsZoneGroups"):
        assert network.the(f"Microsoft.Network/{kind}").over.startswith("dnsZones ? ")


def test_one_parameter_spreads_everything_over_zones():
    """Plan, storage and database."""
    assert text(at(FILES["function-app"].the("Microsoft.Web/serverfarms").body, "properties.zoneRedundant")) == (
        "zoneRedundant"
    )
    assert "zoneRedundant ? 'Standard_ZRS'" in text(at(FILES["storage"].the(STORAGE[1]).body, "sku.name"))
    (place,) = at(FILES["cosmos"].the(COSMOS[1]).body, "properties.locations")
    assert text(place["isZoneRedundant"]) == "zoneRedundant"


def test_every_service_with_data_tells_the_workspace_who_touched_it():
    """Diagnostic settings of brokers, database and storage."""
    scopes = {
        name: [text(one.body["scope"]) for one in FILES[name].made("Microsoft.Insights/diagnosticSettings")]
        for name in ("service-bus", "event-hubs", "cosmos", "storage")
    }
    assert scopes == {
        "service-bus": ["bus"],
        "event-hubs": ["streams"],
        "cosmos": ["account"],
        "storage": ["account::blobs"],
    }


@pytest.mark.parametrize("name", FILES)
def test_everything_that_has_a_place_has_the_tag_of_its_environment(name):
    """azd finds and takes down by tag."""
    placed = [one for one in FILES[name].resources if not one.existing and "location" in one.body]
    assert [one.symbol for one in placed if "tags" not in text(one.body.get("tags"))] == []
