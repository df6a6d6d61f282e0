"""What all tests share: the Hypothesis profile, the schedule of parallel runs, and savings in start-up time."""

import gc
import os
import ssl
import sys

import pytest
from hypothesis import HealthCheck, settings

from .scheduling import GroupScheduling, rank

# A shared two-core machine may be slow without the code being wrong: no deadlines. A pipeline must fail for its change
# and not by chance: there the search is the same each time; on a desk it is random.
settings.register_profile(
    "project", deadline=None, suppress_health_check=[HealthCheck.too_slow], derandomize="CI" in os.environ
)
settings.load_profile("project")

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

    # A host in this process would apply it anyway. Applied here, it does not depend on the order of the tests.
    if {"azure.servicebus", "azure.eventhub"} & sys.modules.keys():
        from local.host.listeners import sdk_tuning  # slow to import

        sdk_tuning.apply()


@pytest.fixture(scope="session", autouse=True)
def ca_bundle():
    """Hides the machine's CA bundle from child processes, and returns its path for a test that downloads packages.

    Every process that imports aiohttp would parse it twice, and none of them uses TLS.
    """
    path = ssl.get_default_verify_paths().cafile or os.devnull
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("SSL_CERT_FILE", os.devnull)
        yield path
