"""A pytest plugin that runs the marked contract tests against real services, and sums them up by assumption."""

from collections import defaultdict
from collections.abc import Callable, Generator, Sequence
from dataclasses import dataclass
from enum import StrEnum
from http import HTTPStatus

import pytest
from azure.core.exceptions import HttpResponseError

from shared.app import Service
from shared.idempotency import CommitConflict, DestinationKind, TooLarge
from shared.relay.sender import SendingRefused
from tests.contract.azure_services import AZURE, AzureServices

_PARAMETERS = {
    "cosmos": Service.COSMOS,
    "table": Service.STORAGE,
    DestinationKind.EVENT_HUB: Service.EVENT_HUBS,
    DestinationKind.QUEUE: Service.SERVICE_BUS,
    DestinationKind.TOPIC: Service.SERVICE_BUS,
}
_FIXTURES = {"cosmos": Service.COSMOS, "table": Service.STORAGE, "destination": Service.SERVICE_BUS}


class Verdict(StrEnum):
    """The members are ordered from best to worst."""

    HELD = "held"
    NOT_CHECKED = "not checked"
    NOT_HELD = "NOT HELD"


@dataclass(slots=True)
class Check:
    """One test's result. It is not checked until the test has passed or failed."""

    verdict: Verdict = Verdict.NOT_CHECKED
    reason: str = ""


def overall(checks: Sequence[Check]) -> Verdict:
    return max((each.verdict for each in checks), key=list(Verdict).index)


class Results:
    __name__ = "test-azure"  # the plugin's name, which tests/conftest.py looks for

    def __init__(self, services: AzureServices, progress: Callable[[], None]) -> None:
        self._services = services
        self._progress = progress
        self._checks: dict[str, Check] = {}
        self.interrupted = False
        self.assumptions: dict[Service, dict[str, list[Check]]] = defaultdict(lambda: defaultdict(list))

    def pytest_configure(self, config: pytest.Config) -> None:
        config.stash[AZURE] = self._services

    def pytest_keyboard_interrupt(self, excinfo: pytest.ExceptionInfo[BaseException]) -> None:
        self.interrupted = excinfo.type is KeyboardInterrupt  # pytest raises a subclass after a collection error

    @pytest.hookimpl(tryfirst=True)  # before `-k`, so that an assumption is held only if all of its tests ran
    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        for item in items:
            if (mark := item.get_closest_marker("assumption")) and (service := _service_of(item)):
                self.assumptions[service][mark.args[0]].append(check := Check())
                if getattr(self._services, service):
                    self._checks[item.nodeid] = check
        items[:] = [item for item in items if item.nodeid in self._checks]

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(
        self, item: pytest.Item, call: pytest.CallInfo[None]
    ) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        check = self._checks[item.nodeid]
        if call.when == "teardown":
            self._progress()
        elif call.excinfo:
            disproved = call.when == "call" and _disproves(call.excinfo.value)
            check.verdict = Verdict.NOT_HELD if disproved else Verdict.NOT_CHECKED
            check.reason = f"{item.nodeid}: {call.excinfo.exconly().splitlines()[0]}"
        elif call.when == "call":
            check.verdict = Verdict.HELD
        return report


def _service_of(item: pytest.Item) -> Service | None:
    """Return the service that a test uses, or None for the in-memory store."""
    parameters = item.callspec.params if hasattr(item, "callspec") else {}
    for fixture in ("subject", "indexed", "destination"):
        if fixture in parameters:
            return _PARAMETERS.get(parameters[fixture])
    [service] = (service for fixture, service in _FIXTURES.items() if fixture in item.fixturenames)
    return service


def _disproves(error: BaseException) -> bool:
    """Whether the service gave a wrong answer. Throttling, an outage or a missing role says nothing about that."""
    if isinstance(error, SendingRefused):
        return not error.is_of_destination
    if isinstance(error, pytest.fail.Exception):
        return "pytest-timeout" not in str(error)
    bad_request = isinstance(error, HttpResponseError) and error.status_code == HTTPStatus.BAD_REQUEST
    return bad_request or isinstance(error, AssertionError | CommitConflict | TooLarge)
