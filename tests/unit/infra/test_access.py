"""Who may do what: the named maps of grants, and that nothing is granted beside them."""

import json
import re

import pytest

from .tree import INFRA, at, files, text

FILES = files()
ROLES = json.loads((INFRA / "roles.json").read_text())
# Built-in roles have the same id in every subscription ("Azure built-in roles").
ROLE_ID = re.compile(r"^[0-9a-f]{8}-([0-9a-f]{4}-){3}[0-9a-f]{12}$")
APP = {
    "storage": ["Storage Blob Data Owner", "Storage Table Data Contributor"],
    "serviceBus": [
        "targetBasedScaling ? 'Azure Service Bus Data Owner' : 'Azure Service Bus Data Receiver'",
        "Azure Service Bus Data Sender",
    ],
    "eventHubs": ["Azure Event Hubs Data Receiver", "Azure Event Hubs Data Sender"],
    "component": ["Monitoring Metrics Publisher"],
    "cosmos": ["Cosmos DB Built-in Data Contributor"],
}
PEOPLE = {
    "storage": ["Storage Blob Data Reader", "Storage Table Data Contributor"],
    "serviceBus": ["Azure Service Bus Data Receiver", "Azure Service Bus Data Sender"],
    "eventHubs": ["Azure Event Hubs Data Receiver", "Azure Event Hubs Data Sender"],
    "component": ["Monitoring Metrics Publisher", "Monitoring Reader"],
    "cosmos": ["Cosmos DB Built-in Data Reader"],
}
PIPELINE = {"serviceBus": ["Azure Service Bus Data Sender"]}
EXPECTED = [("app-access", APP), ("people-access", PEOPLE), ("pipeline-access", PIPELINE)]


@pytest.mark.parametrize(("name", "expected"), EXPECTED)
def test_grants_are_these_and_each_has_a_reason(name, expected):
    """Least privilege is a list that changes on purpose."""
    grants = FILES[name].variables["grants"]
    assert {target: [text(grant["role"]) for grant in some] for target, some in grants.items()} == expected
    assert all(grant["because"].endswith(".") for some in grants.values() for grant in some)


@pytest.mark.parametrize(("name", "expected"), EXPECTED)
def test_every_group_of_grants_is_assigned_where_it_is_named(name, expected):
    """`grants.storage` on the storage account, and so on, to the principal of the module."""
    assignments = [one for one in FILES[name].resources if not one.existing]
    assert sorted(re.search(r"grants\.(\w+)", one.over)[1] for one in assignments) == sorted(expected)
    for one in assignments:
        target = re.search(r"grants\.(\w+)", one.over)[1]
        assert text(one.body.get("scope") or one.body["parent"]) == target
        assert text(at(one.body, "properties.principalId")) == "principalId"
        assert "roles[grant.role]" in text(at(one.body, "properties.roleDefinitionId"))
        assert text(one.body["name"]) == f"guid({target}.id, principalId, grant.role)"


def test_roles_are_built_in_ids_and_each_is_granted_to_somebody():
    """The map of names has no leftovers."""
    written = {role for _, expected in EXPECTED for some in expected.values() for role in some}
    granted = {name for role in written for name in (re.findall(r"'([^']+)'", role) or [role])}
    assert granted == set(ROLES)
    assert all(ROLE_ID.match(id) for id in ROLES.values())
    assert len(set(ROLES.values())) == len(ROLES)


def test_roles_are_granted_nowhere_else():
    """Whoever looks for access finds all of it in two files."""
    elsewhere = [
        (name, one.symbol)
        for name, file in FILES.items()
        for one in file.resources
        if one.type.lower().endswith("roleassignments") and name not in dict(EXPECTED)
    ]
    assert elsewhere == []


def test_the_app_gets_its_roles_before_it_starts():
    """Otherwise its first minutes are failures, and its package cannot be fetched."""
    (app,) = [module for module in FILES["main"].modules if module.symbol == "functionApp"]
    assert "appAccess" in [text(one) for one in app.body["dependsOn"]]


def test_only_a_person_gets_to_the_data():
    """An empty principal is no principal, and a pipeline sends one message and reads nothing."""
    conditions = {module.symbol: module.condition for module in FILES["main"].modules}
    assert conditions["peopleAccess"] == "(!empty(principalId) && principalType == 'User')"
    assert conditions["pipelineAccess"].startswith("(!empty(principalId) && principalType == 'ServicePrincipal' && ")
    kinds = {"app-access": "ServicePrincipal", "people-access": "User", "pipeline-access": "ServicePrincipal"}
    for name, kind in kinds.items():
        for one in FILES[name].made("Microsoft.Authorization/roleAssignments"):
            assert at(one.body, "properties.principalType") == kind


def test_roles_on_one_account_are_assigned_one_after_the_other():
    """Two changes of a Cosmos DB account at a time are refused; its private endpoint is one as well."""
    after = {module.symbol: [text(one) for one in module.body.get("dependsOn", [])] for module in FILES["main"].modules}
    assert after["peopleAccess"] == ["appAccess"]
    assert after["privateNetwork"] == ["appAccess", "peopleAccess"]
