"""In every framework, only a true retry by the same user gets a route's recorded response. Each app starts once."""

from importlib import metadata

import pytest
import pytest_asyncio

from tests.operations.conftest import azurite  # noqa: F401
from tests.support.child_process import report_of

from .route_apps import FRAMEWORKS, KINDS

RESPONSE = [200, {"user": "ann", "run": 1, "body": {"cents": 500}}]
RETRIES = [
    "first",
    "retry",
    "refreshed token",
    "rotated function key",
    "reformatted body",
    "chunked retry",
    "last retry",
]
REFUSALS = {
    "another user": (422, "key-reused"),
    "no token": (401, "unauthorized"),
    "revoked token": (401, "unauthorized"),
    "refused user": (422, "refused"),
    "another method": (422, "key-reused"),
    "another path": (422, "key-reused"),
    "another query": (422, "key-reused"),
    "no query": (422, "key-reused"),
    "another body": (422, "key-reused"),
    "another chunked body": (422, "key-reused"),
}
APPS = list(FRAMEWORKS) if any(metadata.distributions(name="azurefunctions-extensions-http-fastapi")) else ["plain"]
"""The job with the oldest dependencies has no HTTP streams."""

pytestmark = pytest.mark.parametrize(
    "route", [f"{framework}_{kind}" for app in APPS for framework in FRAMEWORKS[app] for kind in KINDS]
)


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def answers(azurite, tmp_path_factory):  # noqa: F811
    answers = {}
    for app in APPS:
        folder = str(tmp_path_factory.mktemp(app))
        settings = {"AzureWebJobsStorage": azurite}
        answers |= await report_of("tests.app.once.routes_in_worker", app, folder, settings=settings)
    return answers


def test_a_retry_gets_the_first_response(answers, route):
    assert {name: answers[route][name] for name in RETRIES} == dict.fromkeys(RETRIES, RESPONSE)


def test_another_user_or_request_is_refused(answers, route):
    for name, (expected_status, problem) in REFUSALS.items():
        status, body = answers[route][name]
        assert status == expected_status, name
        assert body["type"].endswith(problem), name


def test_the_function_runs_once(answers, route):
    assert answers[route]["runs"] == 1


def test_the_function_can_read_a_body_that_was_compared(answers, route):
    assert answers[route]["new and chunked"] == [200, {"user": "ann", "run": 2, "body": {"cents": 500}}]
