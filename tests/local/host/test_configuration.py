"""host.json, local.settings.json and the environment."""

import json
import logging
from datetime import timedelta
from pathlib import Path

import pytest

from local.host.app_settings import AppSettings
from local.host.errors import HostError
from local.host.host import FunctionsHost
from local.host.host_json import HostJson, ServiceBusOptions


def write(folder: Path, name: str, content: object) -> Path:
    (folder / name).write_text(json.dumps(content))
    return folder


def test_an_empty_host_json_means_productions_defaults(tmp_path: Path) -> None:
    """What host.json does not say is what production does."""
    host_json = HostJson.read(write(tmp_path, "host.json", {"version": "2.0"}))
    assert host_json.service_bus == ServiceBusOptions(
        max_concurrent_calls=16,
        max_concurrent_sessions=8,
        max_concurrent_calls_per_session=1,
        session_idle_timeout=timedelta(minutes=1),
        prefetch_count=0,
        auto_complete_messages=True,
        max_auto_lock_renewal=timedelta(minutes=5),
    )
    assert (host_json.route_prefix, host_json.log_level) == ("api", logging.INFO)


def test_host_json_is_honoured(tmp_path: Path) -> None:
    """Every value this host knows is read from host.json."""
    service_bus = {
        "maxConcurrentCalls": 3,
        "maxConcurrentSessions": 4,
        "maxConcurrentCallsPerSession": 2,
        "sessionIdleTimeout": "00:01:30",
        "prefetchCount": 7,
        "autoCompleteMessages": False,
        "maxAutoLockRenewalDuration": "1.00:02:03",
    }
    content = {
        "version": "2.0",
        "extensions": {"serviceBus": service_bus, "http": {"routePrefix": "v1/"}},
        "logging": {"logLevel": {"default": "Warning"}},
    }
    host_json = HostJson.read(write(tmp_path, "host.json", content))
    seconds = timedelta(seconds=1)
    assert host_json.service_bus == ServiceBusOptions(3, 4, 2, 90 * seconds, 7, False, timedelta(days=1, seconds=123))
    assert (host_json.route_prefix, host_json.log_level) == ("v1", logging.WARNING)


def test_app_settings_override_host_json(tmp_path: Path) -> None:
    """Path by path, in whatever case; what the file has beside it stays, and what it lacks is added."""
    service_bus = {"maxConcurrentCalls": 3, "prefetchCount": 7}
    folder = write(tmp_path, "host.json", {"version": "2.0", "extensions": {"serviceBus": service_bus}})
    settings = {
        "AzureFunctionsJobHost__extensions__ServiceBus__MaxConcurrentCalls": "5",
        "AzureFunctionsJobHost__extensions__serviceBus__autoCompleteMessages": "false",
        "AZUREFUNCTIONSJOBHOST__extensions__eventHubs__loadBalancingUpdateInterval": "00:00:01",
        "AzureFunctionsJobHost__logging__logLevel__default": "Error",
        "Other__extensions__serviceBus__prefetchCount": "99",
    }
    host_json = HostJson.read(folder, settings)
    assert host_json.service_bus == ServiceBusOptions(
        max_concurrent_calls=5,
        prefetch_count=7,
        auto_complete_messages=False,
        max_auto_lock_renewal=timedelta(minutes=5),
    )
    assert host_json.event_hubs.load_balancing_interval == timedelta(seconds=1)
    assert host_json.log_level == logging.ERROR


@pytest.mark.parametrize(
    "content",
    [
        {},
        {"version": "2.0", "extensions": {"serviceBus": {"maxAutoLockRenewalDuration": "24:00:00"}}},
        {"version": "2.0", "extensions": {"serviceBus": {"maxAutoLockRenewalDuration": "-00:05:00"}}},
        {"version": "2.0", "extensions": {"serviceBus": {"maxAutoLockRenewalDuration": "five minutes"}}},
        {"version": "2.0", "extensions": {"serviceBus": {"maxConcurrentCalls": 0}}},
        {"version": "2.0", "extensions": {"serviceBus": {"maxConcurrentSessions": 0}}},
        {"version": "2.0", "extensions": {"serviceBus": {"maxConcurrentCallsPerSession": 0}}},
        {"version": "2.0", "extensions": {"serviceBus": {"sessionIdleTimeout": "00:00:00"}}},
        {"version": "2.0", "extensions": {"queues": {"batchSize": 33}}},
        {"version": "2.0", "extensions": {"queues": {"newBatchThreshold": -1}}},
        {"version": "2.0", "extensions": {"queues": {"maxDequeueCount": 0}}},
        {"version": "2.0", "extensions": {"queues": {"visibilityTimeout": "8.00:00:00"}}},
        {"version": "2.0", "extensions": {"queues": {"maxPollingInterval": "00:00:00.05"}}},
        {"version": "2.0", "extensions": {"queues": {"messageEncoding": "utf8"}}},
        {"version": "2.0", "extensions": {"queues": "fast"}},
    ],
)
def test_a_host_json_that_makes_no_sense_is_refused(tmp_path: Path, content: object) -> None:
    """A value that cannot be meant stops the host instead of becoming a default."""
    with pytest.raises(HostError):
        HostJson.read(write(tmp_path, "host.json", content))


def test_a_mistyped_log_level_is_refused_with_its_place(tmp_path: Path) -> None:
    content = {"version": "2.0", "logging": {"logLevel": {"default": "Warning."}}}
    with pytest.raises(HostError) as refusal:
        HostJson.read(write(tmp_path, "host.json", content))
    assert str(refusal.value).startswith(
        "logging.logLevel.default is 'Warning.' in host.json or in the app setting "
        "AzureFunctionsJobHost__logging__logLevel__default. Use one of trace,"
    )


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_host_json_may_have_comments_trailing_commas_and_other_extensions(tmp_path: Path, encoding: str) -> None:
    text = """{"version": "2.0", // a comment
      "extensions": {"durableTask": {"hubName": "a//b"}, "http": null, /* another */
      "queues": {"batchSize": 4, "maxDequeueCount": null,},},}"""
    (tmp_path / "host.json").write_text(text, encoding=encoding)
    queues = HostJson.read(tmp_path).queues
    assert (queues.batch_size, queues.new_batch_threshold, queues.max_dequeue_count, queues.base64) == (4, 2, 5, True)


def test_names_in_host_json_have_no_case(tmp_path: Path) -> None:
    """.NET's configuration finds a value however its name is written."""
    content = {"Version": "2.0", "Extensions": {"ServiceBus": {"MaxConcurrentCalls": 3}}}
    assert HostJson.read(write(tmp_path, "host.json", content)).service_bus.max_concurrent_calls == 3


@pytest.mark.parametrize(
    ("path", "value"),
    [
        ("extensions__serviceBus__maxConcurrentCalls", "many"),
        ("extensions__serviceBus__autoCompleteMessages", "1"),
        ("extensions__serviceBus__maxConcurrentCalls__default", "3"),
        ("extensions__http", "v1"),
    ],
)
def test_an_override_that_makes_no_sense_is_refused(tmp_path: Path, path: str, value: str) -> None:
    """A text that is not of the value's kind, a path through a value, a path that ends at an object."""
    content = {"version": "2.0", "extensions": {"serviceBus": {"maxConcurrentCalls": 3}, "http": {}}}
    with pytest.raises(HostError):
        HostJson.read(write(tmp_path, "host.json", content), {f"AzureFunctionsJobHost__{path}": value})


def test_a_number_among_texts_stays_a_text(tmp_path: Path) -> None:
    """What looks like a number is one only where a number is meant."""
    setting = {"AzureFunctionsJobHost__extensions__http__routePrefix": "007"}
    assert HostJson.read(write(tmp_path, "host.json", {"version": "2.0"}), setting).route_prefix == "007"


def test_a_host_honours_an_override(tmp_path: Path) -> None:
    """It reads the overrides from its app settings."""
    write(tmp_path, "host.json", {"version": "2.0"})
    setting = {"AzureFunctionsJobHost__logging__logLevel__default": "Error"}
    assert FunctionsHost(tmp_path, setting).log_level == logging.ERROR


def test_a_folder_without_host_json_is_no_app(tmp_path: Path) -> None:
    """The error names the file that is missing."""
    with pytest.raises(HostError, match=r"no host\.json"):
        HostJson.read(tmp_path)


def test_environment_wins_over_the_file_and_a_test_over_both(tmp_path: Path) -> None:
    """Settings have one order of weight."""
    write(tmp_path, "local.settings.json", {"Values": {"A": "file", "B": "file", "C": "file"}})
    settings = AppSettings.read(tmp_path, {"B": "environment", "C": "environment"}, {"C": "test"})
    assert settings.values == {"A": "file", "B": "environment", "C": "test"}


def test_an_encrypted_settings_file_is_refused(tmp_path: Path) -> None:
    """Its values would be gibberish, so the host says how to decrypt them."""
    write(tmp_path, "local.settings.json", {"IsEncrypted": True, "Values": {}})
    with pytest.raises(HostError, match="decrypt"):
        AppSettings.read(tmp_path, {}, {})


def test_references_are_resolved_from_the_settings() -> None:
    """`%NAME%` becomes the setting; a setting that is missing is named."""
    settings = AppSettings({"QUEUE": "orders"})
    assert settings.resolve("%QUEUE%-v2") == "orders-v2"
    with pytest.raises(HostError, match="MISSING"):
        settings.resolve("%MISSING%")


def test_a_connection_is_found_under_both_of_its_names() -> None:
    """The host knows a connection by its own name and with the AzureWebJobs prefix, identity suffix included."""
    settings = AppSettings({"AzureWebJobsBus": "plain", "Other__fullyQualifiedNamespace": "ns"})
    assert settings.connection("Bus") == settings.connection("BUS") == "plain"
    assert settings.connection("Other") is None
    assert settings.connection("Other", "__fullyQualifiedNamespace") == "ns"
