"""Tests what `topology` says about the entities and connections of plain and `once` functions."""

import json
import re
from pathlib import Path

import pytest

from tests.infra.arm import Deployment
from tests.infra.compiler import compile_bicep
from tests.infra.tree import INFRA, ROOT
from tests.support.templates import encoded, escaped, settings_of

from .test_init_command import printed

ROLES = json.loads((INFRA / "roles.json").read_text())
HEADER = "import azure.functions as func\nfrom shared.app import IdempotentApp\n\napp = IdempotentApp()\n"
README = re.search(r"## An existing app.*?```python\n(.*?)```", (ROOT / "README.md").read_text(), re.DOTALL)[1]
STORAGE, BUS = "AzureWebJobsStorage__accountName", "ServiceBusConnection__fullyQualifiedNamespace"
HUBS, COSMOS = "EventHubConnection__fullyQualifiedNamespace", "CosmosConnection__accountEndpoint"
VALUES = {"Mails": "mails"}
STORAGE_MODULE = Path("infra/modules/storage.bicep")
MAILS = 'service_bus_queue_trigger("message", "MailBus", "mails")'
OUTBOX = """
app = IdempotentApp(database="shop")
orders, events = app.container("orders", partition_key="/orderId"), app.topic("events")

@app.on_queue("orders", container=orders, partition="order_id", publishes=[events])
async def order(message: dict, work) -> None: ...
"""


def function(*decorators, name="work"):
    return "".join(f"\n@app.{each}" for each in decorators) + f"\ndef {name}(message, other=None) -> None: ...\n"


def merged(content, edit):
    if isinstance(content, dict):
        return content | {key: merged(content.get(key), value) for key, value in edit.items()}
    return content + edit if isinstance(content, list) else edit


def read_topology():
    return json.loads(Path("topology.json").read_text())


def merge(edit):
    Path("topology.json").write_text(json.dumps(merged(read_topology(), edit)))


def follow(advice):
    """Make the edits that a piece of advice contains."""
    for edit in re.findall(r"[Mm]erge `(.*?)` into topology\.json", advice):
        merge(json.loads(edit))
    for line, name in re.findall(r"[Aa]ppend `(.*?)` to (\S+\.bicep)", advice):
        Path(name).write_text(f"{Path(name).read_text()}{line}\n")
    source = Path("function_app.py").read_text()
    if new := re.search("change the binding's connection to '(.*?)'", advice):
        old = re.search("do not set the connection '(.*?)'", advice)[1]
        source = source.replace(f'"{old}"' if old in source else '""', f'"{new[1]}"')
    if new := re.search("[Cc]hange the binding's database to '(.*?)'", advice):
        source = source.replace('"elsewhere"', f'"{new[1]}"')
    Path("function_app.py").write_text(source)


@pytest.fixture
def start(cli):
    def write(source, *options):
        Path("function_app.py").write_text(HEADER + source)
        assert cli("init", *(options or ["--infra"]))[0] == 0

    return write


@pytest.fixture
def warnings(cli):
    """Provide a function that returns the warnings about bindings. The check itself must pass."""

    def check(settings=None):
        Path("azure.json").write_text(json.dumps({"Values": settings}))
        code, result = cli("topology")
        assert (code, result["undeclared"]) == (0, []), result
        code, result = cli("topology", "--predeploy", *(["--settings", "azure.json"] if settings else []))
        assert code == 0
        return [each for each in result["warnings"] if re.search("The templates do not|[Tt]he(se)? connection", each)]

    return check


@pytest.fixture(scope="module")
def provision():
    unedited = compile_bicep(INFRA / "main.bicep")

    def expand(**parameters):
        is_edited = STORAGE_MODULE.read_text() != (ROOT / STORAGE_MODULE).read_text()
        template = compile_bicep(Path("infra/main.bicep")) if is_edited else unedited
        variables = template["variables"] | {"topology": escaped(read_topology())}
        parameters |= {"environmentName": "dev", "location": "westeurope", "appVariables": encoded(VALUES)}
        return Deployment(template | {"variables": variables}, **parameters)

    return expand


def principals_with(deployment, role):
    assignments = [one["properties"] for one in deployment.resources if one["type"].endswith("oleAssignments")]
    return {one["principalId"] for one in assignments if one["roleDefinitionId"].endswith(ROLES[role])}


QUEUE_ACCESS = (STORAGE, "Storage Queue Data Contributor")
BLOB_ACCESS = (STORAGE, "Storage Blob Data Owner")
BUS_ACCESS = (BUS, "Azure Service Bus Data Owner")
HUB_ACCESS = (HUBS, "Azure Event Hubs Data Receiver")
COSMOS_ACCESS = (COSMOS, "Cosmos DB Built-in Data Contributor")
MISSING = {
    "readme": (README, "queueServices/queues", {"invoices": {}}, QUEUE_ACCESS),
    "blobs": (
        function(
            'blob_trigger("message", "Old-Scans/{name}", "Storage")', 'blob_output("other", "texts/{name}.txt", "")'
        ),
        "blobServices/containers",
        {"app-package": {}, "old-scans": {}, "texts": {}},
        BLOB_ACCESS,
    ),
    "table": (
        function('route("rates", trigger_arg_name="message")', 'table_input("other", "Storage", "Rates")'),
        "tableServices/tables",
        {"Rates": {}},
        (STORAGE, "Storage Table Data Contributor"),
    ),
    "another connection": (
        function(MAILS),
        "namespaces/queues",
        {"mails": {"requiresDuplicateDetection": False, "requiresSession": False}},
        BUS_ACCESS,
    ),
    "sessions": (
        function('timer_trigger("message", "0 0 0 * * *")', 'service_bus_queue_output("other", "", "%Mails%")')
        + function('service_bus_queue_trigger("message", "", "%Mails%", is_sessions_enabled=True)', name="read"),
        "namespaces/queues",
        {"mails": {"requiresSession": True}},
        BUS_ACCESS,
    ),
    "subscription": (
        function('service_bus_topic_trigger("message", "ServiceBusConnection", "news", "mail/$DeadLetterQueue")'),
        "topics/subscriptions",
        {"mail": {}},
        BUS_ACCESS,
    ),
    "topics": (
        OUTBOX
        + function(
            'service_bus_topic_trigger("message", "ServiceBusConnection", "Events", "audit")',
            'service_bus_topic_output("other", "ServiceBusConnection", "news")',
        ),
        "namespaces/topics",
        {"events": {"requiresDuplicateDetection": True}, "news": {"requiresDuplicateDetection": False}},
        BUS_ACCESS,
    ),
    "event hubs": (
        function('event_hub_message_trigger("message", "Hub", "doors")', 'event_hub_output("other", "Hub", "alarms")'),
        "namespaces/eventhubs",
        {"doors": {}, "alarms": {}},
        HUB_ACCESS,
    ),
    "consumer group": (
        function('event_hub_message_trigger("message", "EventHubConnection", "doors", consumer_group="audit")'),
        "eventhubs/consumergroups",
        {"audit": {}},
        HUB_ACCESS,
    ),
    "change feed": (
        function('cosmos_db_trigger("message", "CosmosConnection", "shop", "carts")'),
        "sqlDatabases/containers",
        {"carts": {}, "leases": {}},
        COSMOS_ACCESS,
    ),
    "another database": (
        OUTBOX + function('cosmos_db_trigger("message", "CosmosConnection", "elsewhere", "Carts")'),
        "sqlDatabases/containers",
        {"orders": {}, "Carts": {}, "leases": {}},
        COSMOS_ACCESS,
    ),
}


@pytest.mark.parametrize("case", MISSING)
def test_following_the_advice_provisions_the_entity_its_connection_and_the_role(start, warnings, provision, case):
    source, kind, expected, (setting, role) = MISSING[case]
    start(source)
    found = warnings()
    assert provision().of(kind).keys() < expected.keys()
    for each in found:
        follow(each.partition("To use an existing resource")[0])
    assert warnings() == []
    deployment = provision()
    created = deployment.of(kind)
    assert {name: {key: one[key] for key in expected[name]} for name, one in created.items()} == expected
    assert sum(one["type"].endswith(kind) for one in deployment.resources) == len(expected)
    assert setting in settings_of(deployment)
    assert principals_with(deployment, role) == {"principal"}
    assert warnings(VALUES | settings_of(deployment)) == []


def test_operators_and_a_private_network_reach_storage_queues(start, provision):
    start(README)
    deployment = provision(privateNetworking=True, principalId="me", principalType="User", operatorGroupId="group")
    assert principals_with(deployment, "Storage Queue Data Contributor") == {"principal", "me", "group"}
    links = [one["privateLinkServiceConnections"][0] for one in deployment.of("/privateEndpoints").values()]
    assert ["queue"] in [one["properties"]["groupIds"] for one in links]
    assert "privatelink.queue.core.windows.net" in deployment.of("/privateDnsZones")


@pytest.mark.parametrize("binding", [MAILS, 'sql_trigger("message", "Orders", "MailBus")'])
def test_following_the_advice_for_an_existing_resource_adds_only_its_setting(start, warnings, binding):
    start(function(binding))
    [warning] = warnings()
    assert "`azd env set-secret MAIL_BUS`" in warning
    follow(warning.partition("To use an existing resource")[2])
    assert warnings() == []
    assert read_topology()["deployment"]["appSettings"] == {"MailBus": {"variable": "MAIL_BUS"}}
    assert not read_topology().get("queues")


def test_an_identity_based_connection_to_an_existing_resource_needs_the_apps_identity(start, warnings, provision):
    start(function(MAILS))
    merge({"deployment": {"appSettings": {"MailBus__fullyQualifiedNamespace": {"default": "mail.invalid"}}}})
    [warning] = warnings()
    assert "Azure Service Bus Data Receiver" in warning
    follow(warning)
    assert warnings() == []
    assert settings_of(provision())["MailBus__credential"] == "managedidentity"


@pytest.mark.parametrize(
    ("binding", "edit", "deployed"),
    [
        ('queue_trigger("message", "invoices-poison", "")', {}, {}),
        ('queue_trigger("message", "jobs", "")', {"deployment": {"appSettings": {STORAGE: {"default": "old"}}}}, {}),
        ('queue_trigger("message", "jobs", "%Name%")', {}, {"Name": "Other"}),
        ('blob_trigger("message", "{container}/{name}", "")', {}, {}),
        (MAILS, {}, {"AzureWebJobsMailBus": "@Microsoft.KeyVault(VaultName=v;SecretName=s)"}),
        (MAILS, {}, {"mailbus__fullyQualifiedNamespace": "mail.invalid", "MailBus__clientId": "1"}),
    ],
)
def test_nothing_is_said_about_what_is_provided_elsewhere_or_unknown(start, warnings, binding, edit, deployed):
    start(function(binding))
    merge(edit)
    assert warnings(deployed) == []


@pytest.mark.parametrize(
    ("name", "deployed", "ending"),
    [
        ("%Jobs%", {"Jobs": "Eu-Jobs"}, " --name eu-jobs` unless this environment has it."),
        ("%Jobs%", {"Jobs": "$(id)"}, " --name NAME` unless this environment has it."),
        ("a'b", {}, "with single hyphens between them, and run `topology` and `azd provision`."),
    ],
)
def test_a_storage_queue_whose_name_cannot_be_in_the_template_gets_other_advice(
    start, warnings, name, deployed, ending
):
    start(function(f'queue_trigger("message", "{name}", "")'))
    [warning] = warnings({STORAGE: "shop", **deployed} if deployed else None)
    assert warning.endswith(ending)


def test_a_missing_subscription_is_reported_before_anyone_deploys(start, cli):
    start(function('service_bus_topic_trigger("message", "ServiceBusConnection", "events", "mail")'))

    [warning] = cli("topology")[1]["warnings"]
    assert "subscription 'mail' of topic 'events'" in warning


def test_the_bicep_for_a_storage_queue_is_printed_on_a_line_of_its_own(start, capsys, monkeypatch):
    start(function('queue_trigger("message", "jobs", "")'))
    text = printed(capsys, monkeypatch, "topology", "--predeploy")
    assert re.search(r"Append\n    resource storage_queue_jobs .* } }\n  to infra/modules/storage\.bicep, ", text)


def test_a_connection_that_the_user_wrote_into_the_templates_counts(start, warnings):
    start(function(MAILS))
    template = Path("infra/modules/function-app.bicep")
    template.write_text(template.read_text().replace("commonSettings = {", "commonSettings = {\n  MailBus: 'ours'"))
    assert warnings() == []


def test_a_project_without_templates_is_told_only_of_connections_that_its_settings_lack(start, warnings):
    start(README + function(MAILS, 'queue_output("other", "sent", "Storage")'), "--no-infra")
    assert warnings() == []
    [warning] = warnings({STORAGE: "shop"})
    assert warning.endswith("not in the settings file: MailBus.")
    assert warnings({STORAGE: "shop", "MailBus__fullyQualifiedNamespace": "mail.invalid"}) == []


def test_a_name_stays_text_in_the_edit_and_in_the_command(start, warnings):
    start(function('sql_trigger("message", "Orders", "a\\"; $(b)\\n")'))
    [warning] = warnings()
    assert warning.isprintable()
    assert re.search(r"`azd env set-secret \w+`", warning)
    follow(warning)
    assert warnings() == []
