"""`caller=` and `verify=` in the real worker, as `def` and `async def`: a read, a blocking call and an exception."""

import pytest
import pytest_asyncio

from local.cosmos import Cosmos
from tests.operations.conftest import azurite  # noqa: F401
from tests.support.child_process import report_of

from .checks_in_worker import AWAITING, BLOCKING, FORGETFUL

CORRECT = (*BLOCKING, *AWAITING)


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def report(azurite, tmp_path_factory):  # noqa: F811
    async with Cosmos.serving() as cosmos:
        cosmos._create({"database": "shop", "containers": {"teams": {"partitionKeyPath": "/team"}}})
        settings = {"CosmosConnection": cosmos.connection_string, "AzureWebJobsStorage": azurite}
        folder = str(tmp_path_factory.mktemp("checks"))
        return await report_of("tests.app.wiring.checks_in_worker", folder, settings=settings)


def success(route):
    return 204 if route.startswith("verify") else 200


@pytest.mark.parametrize("route", CORRECT)
def test_a_check_that_reads_admits_only_a_member(report, route):
    assert (report["ann"][route], report["eve"][route]) == (success(route), 401)


@pytest.mark.parametrize("route", FORGETFUL)
def test_a_check_that_forgets_await_admits_nobody(report, route):
    assert (report["ann"][route], report["eve"][route]) == (500, 500)


def test_a_check_that_raises_admits_nobody(report):
    assert set(report["bug"].values()) == {500}


@pytest.mark.parametrize(("route", "alone"), [("caller_def", 503), ("verify_def", 503), ("once_def", None)])
def test_a_check_that_hangs_delays_only_its_request_which_has_a_deadline_except_under_once(report, route, alone):
    assert report["hanging"][route] == [success(route), alone]


@pytest.mark.parametrize("route", CORRECT)
def test_a_principal_header_needs_app_service_authentication(report, route):
    assert (report["False"][route], report["True"][route]) == (401, success(route))


def test_only_the_members_requests_have_committed(report):
    assert report["documents"] == ["ann", "caller_async-ann", "caller_def-ann", "verify_async-ann", "verify_def-ann"]
