"""Compares the tables in docs/reference/host-settings.md with host.json, the code and the Bicep templates."""

import json
import re
from datetime import timedelta

from shared.app.infrastructure.topology import Topology
from shared.app.wiring import triggers
from shared.idempotency import Holding
from shared.transports import event_hubs, service_bus
from tests.infra.tree import ROOT, files

from .test_entities import retries

PAGE = (ROOT / "docs" / "reference" / "host-settings.md").read_text()


def leaves(value, path=""):
    if isinstance(value, dict):
        return {leaf: found for key, one in value.items() for leaf, found in leaves(one, f"{path}.{key}").items()}
    return {path.removeprefix("."): value if isinstance(value, str) else json.dumps(value)}


def rows(section):
    table = PAGE.partition(f"## {section}")[2].partition("\n## ")[0]
    return [[cell.strip() for cell in line.strip("|").split("|")] for line in table.splitlines() if line[:2] == "| "][
        1:
    ]


def test_every_extension_setting_is_documented_with_its_value_and_a_reason():
    extensions = json.loads((ROOT / "host.json").read_text())["extensions"]
    explained = {setting.strip("`"): value.strip("`") for setting, value, _ in rows("host.json")}
    assert explained == leaves(extensions)
    assert all(len(why) > 40 for _, _, why in rows("host.json"))


def test_other_documented_defaults_match_the_code():
    documented = {name: value for name, value, _, _ in rows("Other defaults")}
    topology = Topology.read(ROOT / "topology.json")
    subscriptions = [each for topic in topology.topics.values() for each in topic.subscriptions.values()]
    queues = [*topology.queues.values(), *subscriptions]
    assert {queue.lock_duration for queue in queues} == {
        timedelta(minutes=int(documented.pop("Lock duration").split()[0]))
    }
    for row, sessions in (("Deliveries", False), ("Deliveries with sessions", True)):
        counts = {str(queue.max_delivery_count) for queue in queues if queue.requires_session == sessions}
        assert counts == {documented.pop(row)}
    assert documented.pop("Retry budget, Service Bus") == f"{service_bus.PATIENCE:.0f} s"
    assert documented.pop("Retry budget, unexpected exceptions") == f"{Holding().seconds:.0f} s"
    assert documented.pop("Retry budget, Event Hubs") == f"{event_hubs.PATIENCE:.0f} s"
    for retry in retries().values():
        policy = (retry["max_retry_count"], retry["minimum_interval"], retry["maximum_interval"])
        assert policy == ("-1", "00:00:01", "00:01:00")
    assert documented.pop("Retry policy, hubs and change feed") == "unlimited, 1 s to 1 min apart"
    assert documented.pop("Change feed polling") == f"{triggers.FEED_POLL_MILLISECONDS} ms apart"
    assert documented.pop("Change feed page") == f"{triggers.FEED_PAGE} documents"
    app = files()["function-app"].variables
    assert documented.pop("Maximum instances") == f"{app['maximumInstanceCount']} for each function"
    assert documented.pop("Always-ready instances per relay") == str(app["relayInstances"])
    assert documented.pop("Instance memory") == f"{app['instanceMemoryMB']} MB"
    assert documented.pop("HTTP concurrency") == str(app["httpConcurrency"])
    assert documented == {}


def test_files_that_the_page_names_exist():
    assert [
        name for name in re.findall(r"`((?:shared|infra|tests)/[\w./-]+)`", PAGE) if not (ROOT / name).exists()
    ] == []
