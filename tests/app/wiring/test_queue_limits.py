"""Tests how a consumer's queue limits are read from the topology, host.json and the app settings."""

import json
from datetime import timedelta
from pathlib import Path

import pytest

from shared.app import IdempotentApp, Topology, declarations_of
from shared.app.wiring.queue_limits import queue_limits, session_limits
from shared.idempotency.retries.policy import QueueLimits
from tests.app.bank import deposit

TOPOLOGY = {
    "queues": {"deposits": {"maxDeliveryCount": 100, "lockDuration": "PT30S"}, "steps": {"requiresSession": True}},
    "topics": {"events": {"subscriptions": {"mail": {"maxDeliveryCount": 50}, "ordered": {"requiresSession": True}}}},
}
HOST = '{"extensions": {"serviceBus": {"prefetchCount": 7, "maxConcurrentCalls": 8}}}'
PREFETCH = "AzureFunctionsJobHost__extensions__serviceBus__prefetchCount"


@pytest.fixture(autouse=True)
def app_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def limits(host=HOST, environment=None, *, folder=None, trigger=("on_queue", "deposits"), sessions=False):
    if host is not None:
        Path("host.json").write_bytes(host.encode() if isinstance(host, str) else host)
    app = IdempotentApp(database="bank", topology=Topology.from_json(TOPOLOGY))
    accounts = app.container("accounts", partition_key="/accountId")
    getattr(app, trigger[0])(*trigger[1:], container=accounts, partition="account_id")(deposit)
    declarations = declarations_of(app)
    [consumer] = declarations.consumers.values()
    if sessions:
        return session_limits(consumer, declarations.topology, environment or {})
    return queue_limits(consumer, declarations.topology, environment or {}, folder)


def service_bus(**settings):
    return json.dumps({"extensions": {"serviceBus": settings}})


def test_a_queue_has_the_limits_of_the_topology_and_the_host():
    assert limits() == QueueLimits(max_deliveries=100, lock=timedelta(seconds=30), slots=8, prefetch_count=7)


def test_a_subscription_has_its_own_limits_and_the_defaults_of_the_host():
    found = limits("{}", trigger=("on_subscription", "events", "mail"))
    assert found == QueueLimits(max_deliveries=50, lock=timedelta(minutes=1), slots=16, prefetch_count=0)


@pytest.mark.parametrize(
    "trigger",
    [
        ("on_queue", "steps"),
        ("on_subscription", "events", "ordered"),
        ("on_event_hub", "rates"),
        ("on_http", "deposits"),
    ],
)
def test_sessions_and_other_triggers_have_no_limits(trigger):
    assert limits(trigger=trigger) is None


@pytest.mark.parametrize(
    "host",
    [
        HOST.encode("utf-8-sig"),
        HOST.encode("utf-16"),
        f"// caf\xe9\r\n{HOST}".encode("utf-16"),
        HOST.upper(),
        HOST.replace("7", '"7"').replace("8", '" 8 "'),
        HOST.replace("8}}", '8, /* "prefetchCount": 0, \n */ }, // it\'s "so\n}'),
        HOST.replace("{", r'{"url": "http://a/*,}\"\\", "list": [1,],', 1) + " /* end */",
        '{"extensions:serviceBus": {"prefetchCount": 7}, "Extensions": {"serviceBus": {"maxConcurrentCalls": 8}}}',
    ],
)
def test_host_json_is_read_as_leniently_as_the_host_reads_it(host):
    found = limits(host)
    assert (found.prefetch_count, found.slots) == (7, 8)


@pytest.mark.parametrize("name", [PREFETCH, PREFETCH.upper(), PREFETCH.replace("__", ":")])
def test_an_app_setting_overrides_host_json(name):
    assert limits(HOST, {name: "0"}).prefetch_count == 0
    assert limits("{}", {name: "20"}).prefetch_count == 20


@pytest.mark.parametrize(
    ("host", "environment", "slots"),
    [
        (HOST, {"FUNCTIONS_WORKER_PROCESS_COUNT": "3"}, 2),
        (HOST, {"FUNCTIONS_WORKER_PROCESS_COUNT": "10"}, 1),
        (HOST, {"AzureFunctionsJobHost__concurrency__dynamicConcurrencyEnabled": "True"}, 1),
        ('{"concurrency": {"dynamicConcurrencyEnabled": true}}', {}, 1),
        ('{"concurrency": {"dynamicConcurrencyEnabled": false}}', {}, 16),
    ],
)
def test_slots_are_those_of_one_worker_process(host, environment, slots):
    assert limits(host, environment).slots == slots


@pytest.mark.parametrize(
    ("host", "environment", "slots"),
    [
        (HOST, {}, 8),
        (service_bus(maxConcurrentSessions=16), {}, 16),
        (service_bus(maxConcurrentSessions=16), {"FUNCTIONS_WORKER_PROCESS_COUNT": "4"}, 4),
        (service_bus(maxConcurrentSessions="many"), {}, None),
        ('{"concurrency": {"dynamicConcurrencyEnabled": true}}', {}, None),
        (None, {}, None),
    ],
)
def test_the_sessions_of_one_worker_process_are_counted_if_the_host_has_a_fixed_limit(host, environment, slots):
    found = limits(host, environment, trigger=("on_queue", "steps"), sessions=True)
    assert (found and found.has_sessions and found.slots) == slots
    assert limits(host, environment, sessions=True) is None


def test_host_json_comes_from_the_first_folder_that_is_named():
    for count in "123":
        Path(count).mkdir()
        Path(count, "host.json").write_text(service_bus(prefetchCount=count))
    both = {"FUNCTIONS_APPLICATION_DIRECTORY": "2", "AzureWebJobsScriptRoot": "3"}
    assert limits(HOST, both, folder=Path("1")).prefetch_count == 1
    assert limits(HOST, both).prefetch_count == 2
    assert limits(HOST, both | {"FUNCTIONS_APPLICATION_DIRECTORY": ""}).prefetch_count == 3
    assert limits(HOST, both | {"FUNCTIONS_APPLICATION_DIRECTORY": "missing"}).prefetch_count is None


@pytest.mark.parametrize(
    "host",
    [
        None,
        "",
        "[]",
        HOST[:-1],
        pytest.param("{}" + " " * 300_000, id="oversized"),
        pytest.param('{"a":' * 40_000, id="nested"),
        pytest.param('"\\' * 100_000, id="endless string"),
        pytest.param("/* " * 80_000, id="endless comment"),
        *(service_bus(prefetchCount=value) for value in (-1, 0.5, "", "none", None, False, [0], {}, 10**10)),
        service_bus(maxConcurrentCalls=0),
        '{"concurrency": {"dynamicConcurrencyEnabled": "yes"}}',
    ],
)
def test_prefetch_is_unknown_if_host_json_is_unusable(host):
    found = limits(host)
    assert (found.prefetch_count, found.max_deliveries) == (None, 100)


@pytest.mark.parametrize(
    "environment",
    [
        {PREFETCH: "many"},
        {PREFETCH: "5", PREFETCH.lower(): "0"},
        {"FUNCTIONS_WORKER_PROCESS_COUNT": "0"},
        {"AzureWebJobsScriptRoot": "x" * 5000},
    ],
)
def test_prefetch_is_unknown_if_an_app_setting_is_unusable(environment):
    assert limits("{}", environment).prefetch_count is None
