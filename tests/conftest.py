"""Configures every test run: seeds, the order of parallel tests, the summary of skips, and faster start-up."""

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

# The seed is in pyproject.toml. The parent is named because Hypothesis picks another one when CI is set.
# There are no deadlines, because a shared machine can be slow although the code is correct.
settings.register_profile(
    "project",
    settings.get_profile("default"),
    deadline=None,
    database=None,
    suppress_health_check=[HealthCheck.too_slow],
)
settings.load_profile("project")

# Hypothesis also draws constants from every imported module, so a seed's examples would depend on the earlier tests.
# It has no setting to turn that off.
providers._get_local_constants = lambda: providers._local_constants

# At the default of 2,000 allocations, a collection interrupts every simulated schedule and promotes its objects.
gc.set_threshold(50_000)


def pytest_xdist_make_scheduler(config, log):
    return GroupScheduling(config, log) if config.getvalue("dist") == "loadfile" else None


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config, items):
    if hasattr(config, "workerinput"):
        items.sort(key=lambda item: rank(item.nodeid))


def pytest_collection_finish():
    gc.freeze()  # modules and test items live until the end; later collections skip them

    # A local host in this process would patch the SDKs anyway. Patching now keeps tests independent of their order.
    if {"azure.servicebus", "azure.eventhub"} & sys.modules.keys():
        from local.host.listeners import sdk_tuning  # slow to import

        sdk_tuning.apply()


def pytest_runtest_setup(item):
    random.seed(item.nodeid)  # retry jitter comes from the global generator


def pytest_terminal_summary(terminalreporter):
    """Print each reason for a skip once. Every reason says how to run the skipped tests."""
    reasons = Counter(
        report.longrepr[2].removeprefix("Skipped: ") for report in terminalreporter.stats.get("skipped", ())
    )
    for reason, count in reasons.most_common():
        terminalreporter.write_line(f"{count} skipped: {reason}", yellow=True)


@pytest.fixture(scope="session", autouse=True)
def ca_bundle():
    """Hides the machine's CA bundle from child processes, and returns its path for a test that downloads packages.

    Every process that imports aiohttp would parse it twice, and none of them uses TLS.
    """
    path = ssl.get_default_verify_paths().cafile or os.devnull
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("SSL_CERT_FILE", os.devnull)
        yield path
