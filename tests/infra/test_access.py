"""Tests which roles the templates assign to the app, to the user who runs azd and to a pipeline."""

import json
import re

import pytest

from .tree import INFRA, at, files, text

FILES = files()
ROLES = json.loads((INFRA / "roles.json").read_text())
# A role id is a GUID. Built-in roles have the same id in every subscription (Microsoft Learn, "Azure built-in roles").
ROLE_ID = re.compile(r"^[0-9a-f]{8}-([0-9a-f]{4}-){3}[0-9a-f]{12}$")
APP = {
    "storage": ["Storage Blob Data Owner", "Storage Queue Data Contributor", "Storage Table Data Contributor"],
    "serviceBus": [
        "targetBasedScaling ? 'Azure Service Bus Data Owner' : 'Azure Service Bus Data Receiver'",
        "Azure Service Bus Data Sender",
    ],
    "eventHubs": ["Azure Event Hubs Data Receiver", "Azure Event Hubs Data Sender"],
    "component": ["Monitoring Metrics Publisher"],
    "cosmos": ["Cosmos DB Built-in Data Contributor"],
}
PEOPLE = {
    "storage": ["Storage Blob Data Reader", "Storage Queue Data Contributor", "Storage Table Data Contributor"],
    "serviceBus": ["Azure Service Bus Data Receiver", "Azure Service Bus Data Sender"],
    "eventHubs": ["Azure Event Hubs Data Receiver", "Azure Event Hubs Data Sender"],
    "component": ["Monitoring Metrics Publisher", "Monitoring Reader"],
    "cosmos": ["Cosmos DB Built-in Data Reader"],
}
PIPELINE = {"serviceBus": ["Azure Service Bus Data Sender"]}
EXPECTED = [
    ("app-access", APP),
    ("people-access", PEOPLE),
    ("pipeline-access", PIPELINE),
    ("vault-access", {"secret": ["Key Vault Secrets User"]}),
]


@pytest.mark.parametrize(("name", "expected"), EXPECTED)
def test_only_the_expected_roles_are_granted_and_each_has_a_reason(name, expected):
    grants = FILES[name].variables["grants"]
    assert {target: [text(grant["role"]) for grant in some] for target, some in grants.items()} == expected
    assert all(grant["because"].endswith(".") for some in grants.values() for grant in some)


@pytest.mark.parametrize(("name", "expected"), EXPECTED)
def test_each_grant_is_assigned_on_its_resource_to_the_modules_principal(name, expected):
    assignments = [one for one in FILES[name].resources if not one.existing]
    assert sorted(re.search(r"grants\.(\w+)", one.over)[1] for one in assignments) == sorted(expected)
    for one in assignments:
        target = re.search(r"grants\.(\w+)", one.over)[1]
        assert text(one.body.get("scope") or one.body["parent"]) == target
        assert text(at(one.body, "properties.principalId")) == "principalId"
        assert "roles[grant.role]" in text(at(one.body, "properties.roleDefinitionId"))
        assert text(one.body["name"]) == f"guid({target}.id, principalId, grant.role)"


def test_roles_json_has_unique_ids_and_no_unused_role():
    written = {role for _, expected in EXPECTED for some in expected.values() for role in some}
    granted = {name for role in written for name in (re.findall(r"'([^']+)'", role) or [role])}
    assert granted == set(ROLES)
    assert all(ROLE_ID.match(id) for id in ROLES.values())
    assert len(set(ROLES.values())) == len(ROLES)


def test_the_manual_lists_exactly_the_apps_roles():
    page = (INFRA.parent / "docs/deployment-options.md").read_text(encoding="utf-8")
    section = page.partition("## The app's roles")[2].partition("\n## ")[0]
    granted = str([APP, dict(EXPECTED)["vault-access"]])
    assert {role for role in ROLES if role in section} == {role for role in ROLES if role in granted}


def test_only_the_access_modules_assign_roles():
    elsewhere = [
        (name, one.symbol)
        for name, file in FILES.items()
        for one in file.resources
        if one.type.lower().endswith("roleassignments") and name not in dict(EXPECTED)
    ]
    assert elsewhere == []


def test_the_app_gets_its_roles_before_it_starts():
    """Without its roles, the app cannot fetch its package and fails for its first few minutes."""
    (app,) = [module for module in FILES["main"].modules if module.symbol == "functionApp"]
    assert {"appAccess", "vaultAccess"} <= {text(one) for one in app.body["dependsOn"]}


def test_only_a_user_principal_gets_the_operator_roles():
    """An empty principal id gets no roles, and a pipeline gets only the role to send the smoke test message."""
    conditions = {module.symbol: module.condition for module in FILES["main"].modules}
    assert conditions["peopleAccess"] == "(!empty(principalId) && principalType == 'User')"
    assert conditions["pipelineAccess"].startswith("(!empty(principalId) && principalType == 'ServicePrincipal' && ")
    kinds = {"app-access": "ServicePrincipal", "people-access": "principalType", "pipeline-access": "ServicePrincipal"}
    for name, kind in kinds.items():
        for one in FILES[name].made("Microsoft.Authorization/roleAssignments"):
            assert text(at(one.body, "properties.principalType")) == kind


def test_changes_to_the_cosmos_account_are_sequential():
    """Cosmos DB rejects concurrent changes to an account, such as role assignments and new private endpoints."""
    after = {module.symbol: [text(one) for one in module.body.get("dependsOn", [])] for module in FILES["main"].modules}
    assert after["peopleAccess"] == ["appAccess"]
    assert after["groupAccess"] == ["appAccess", "peopleAccess"]
    assert after["privateNetwork"] == ["appAccess", "peopleAccess", "groupAccess"]
