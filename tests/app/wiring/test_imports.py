"""An app imports what it declares when it is indexed, so that no import blocks an event loop while messages run."""

import json
import sys

import pytest

from local.cosmos import Cosmos
from tests.operations.conftest import azurite  # noqa: F401
from tests.support.child_process import report_of

KINDS = ("success", "duplicate", "failure", "rejection")
NAMESPACE = "Endpoint=sb://127.0.0.1:1/;SharedAccessKeyName=app;SharedAccessKey=key"
TOPOLOGY = {"database": "bank", "containers": {"accounts": {"partitionKeyPath": "/accountId"}}}
SDKS = {
    "azure.cosmos",
    "azure.data.tables",
    "azure.eventhub",
    "azure.identity.aio",
    "azure.servicebus",
    "azure.storage.blob",
    "grpc",
}
LIBRARY = {"shared.app.key_changes", "shared.relay.relay", "shared.operations", "shared.testing"}
OWN_LATE_IMPORTS = ("azure.core.rest._", "opentelemetry.context.")
"""A few small modules that these packages import themselves on first use, and that no public name loads."""


async def run(app, kinds, settings):
    return await report_of("tests.app.wiring.first_messages", app, *kinds, settings=settings)


def blocking(report):
    names = [name for imported in report["on_loop"].values() for name in imported]
    packages = [name for name in names if name.partition(".")[0] not in sys.stdlib_module_names]
    return [name for name in packages if not name.startswith(OWN_LATE_IMPORTS)]


@pytest.mark.parametrize(
    ("app", "settings", "imported"),
    [
        ("once", {"AzureWebJobsStorage": "AccountName=shop;AccountKey=a2V5"}, {"azure.data.tables"}),
        ("once", {"AzureWebJobsStorage__accountName": "shop"}, {"azure.data.tables", "azure.identity.aio"}),
        ("consumer", {}, {"azure.cosmos", "azure.identity.aio", "grpc", "shared.relay.relay"}),
    ],
    ids=["once with a key", "once with an identity", "consumer"],
)
async def test_indexing_imports_only_what_the_app_declares(app, settings, imported):
    report = await run(app, (), settings)
    assert (SDKS | LIBRARY).intersection(report["indexed"]) == imported


async def test_a_consumers_first_messages_import_nothing(tmp_path):
    topology = tmp_path / "topology.json"
    topology.write_text(json.dumps(TOPOLOGY))
    async with Cosmos.serving(topology=topology) as cosmos:
        settings = {"CosmosConnection": cosmos.connection_string, "ServiceBusConnection": NAMESPACE}
        report = await run("consumer", KINDS, settings)
    assert report["events"] == {
        "success": ["handled", "completed"],
        "duplicate": ["completed"],
        "failure": ["failed", "handled", "completed"],
        "rejection": ["dead-lettered"],
    }
    assert blocking(report) == []
    assert not any(report["in_thread"].values())


async def test_once_imports_only_to_park_a_message_and_then_in_a_thread(azurite):  # noqa: F811
    report = await run("once", KINDS, {"AzureWebJobsStorage": azurite})
    assert report["events"] == {"success": ["handled"], "duplicate": [], "failure": ["failed"], "rejection": []}
    assert blocking(report) == []
    assert [kind for kind in KINDS if report["in_thread"][kind]] == ["rejection"]
    assert "azure.storage.blob" in report["in_thread"]["rejection"]
