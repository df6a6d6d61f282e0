"""Configures every test run. It fixes random seeds, orders parallel tests, summarizes skips and speeds up start-up."""

import gc
import os
import random
import ssl
import sys
from collections import Counter

import pytest
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers

from .scheduling import GroupScheduling, rank

# Hypothesis settings; the seed is in pyproject.toml. The profile names its parent, "default", because Hypothesis
# uses another parent when the CI variable is set. Deadlines are off, because a busy machine slows any test.
settings.register_profile(
    "project",
    settings.get_profile("default"),
    deadline=None,
    database=None,
    suppress_health_check=[HealthCheck.too_slow],
)
settings.load_profile("project")

# Stop Hypothesis from using constants in imported modules as test inputs; it has no setting for this. Otherwise the
# inputs for a given seed would depend on which modules earlier tests imported.
providers._get_local_constants = lambda: providers._local_constants

# Collect garbage less often. At the default of 2,000 allocations, a collection runs in the middle of every simulation
# run and moves its short-lived objects to an older generation, which slows the tests.
gc.set_threshold(50_000)


def pytest_xdist_make_scheduler(config, log):
    return GroupScheduling(config, log) if config.getvalue("dist") == "loadfile" else None


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config, items):
    if hasattr(config, "workerinput"):
        items.sort(key=lambda item: rank(item.nodeid))


def pytest_collection_finish():
    gc.freeze()  # modules and test items live until the end, so the garbage collector can skip them

    # The local Functions host patches the Service Bus and Event Hubs SDKs when a test starts it in this process.
    # Apply those patches now, so that results do not depend on the order of the tests.
    if {"azure.servicebus", "azure.eventhub"} & sys.modules.keys():
        from local.host.listeners import sdk_tuning  # slow to import

        sdk_tuning.apply()


def pytest_runtest_setup(item):
    random.seed(item.nodeid)  # retry jitter comes from the global generator


def pytest_terminal_summary(terminalreporter):
    """Print each distinct skip reason once. The reasons explain how to enable the skipped tests."""
    reasons = Counter(
        report.longrepr[2].removeprefix("Skipped: ") for report in terminalreporter.stats.get("skipped", ())
    )
    for reason, count in reasons.most_common():
        terminalreporter.write_line(f"{count} skipped: {reason}", yellow=True)


@pytest.fixture(scope="session", autouse=True)
def ca_bundle():
    """Hide the machine's CA bundle from child processes, and yield its path for tests that download packages.

    The other child processes do not use TLS, but each one that imports aiohttp would parse the bundle twice.
    """
    path = ssl.get_default_verify_paths().cafile or os.devnull
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("SSL_CERT_FILE", os.devnull)
        yield path
