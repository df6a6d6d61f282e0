"""Defines `Run`, and checks a test's own invariant against it."""

import inspect
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any
from unittest.mock import NonCallableMock

from ...app import Container
from ...idempotency import Destination
from ..calls import from_user_code
from ..fakes.routing import known
from ..fakes.sandbox import Sandbox
from ..messages import EffectCall, PublishedMessage
from ..report import Violation
from .execution import Job

type Invariant = Callable[[Run], object]
"""A function or coroutine function that checks a `Run`. Pass it to `verify` as `invariant=`."""
HEADLINE = "The invariant does not hold."


class Run:
    """The outcome of one schedule, which `verify` passes to `invariant`. It is valid only during that call."""

    def __init__(self, sandbox: Sandbox, jobs: Sequence[Job], mock_calls: Mapping[Any, list[Any]]) -> None:
        self._sandbox, self._jobs, self._mock_calls = sandbox, jobs, mock_calls

    def get(self, container: str | Container, partition: object, id: str) -> Any:
        """Return a document as a dict, or None if it does not exist."""
        return self._sandbox.document(container, partition, id)

    def documents(self, container: str | Container, partition: object = None) -> list[dict[str, Any]]:
        """Return the documents of a container or of one partition. Markers and other internal ones are left out."""
        return self._sandbox.documents(container, partition)

    def published(self, destination: str | Destination | None = None) -> list[PublishedMessage]:
        """Return the messages that handlers published and committed, in order."""
        name = self._sandbox.destination_name(destination)
        jobs = sorted(self._jobs, key=lambda job: job.decided_at)
        return [message for job in jobs for message in job.published if name in (None, message.destination)]

    def calls(self, effect: str | None = None) -> list[EffectCall]:
        """Return the external calls in order, except those that the provider refused, never got or deduplicated."""
        if effect is not None:
            known("effect", effect, self._sandbox.effect_names)
        deliveries = [each for job in self._jobs for each in job.deliveries]
        performed = self._sandbox.effects.performed_by(deliveries, with_repeatable=True)
        return [each for each in performed if effect in (None, each.name)]

    def mock_calls(self, dependency: object) -> list[Any]:
        """If you replaced `dependency` with a `unittest.mock` object, return the calls that it got in this run."""
        if dependency not in self._mock_calls:
            raise LookupError("This dependency is not mocked. Pass dependencies={dependency: AsyncMock()} to verify.")
        return self._mock_calls[dependency]

    def results(self) -> list[Any]:
        """Return the handler's result for each input, in the order of `messages`.

        The result is None if nothing was committed. An input that reaches several consumers, or holds several events,
        adds one result for each consumer or event.
        """
        return [next(iter(job.results), None) for job in self._jobs if not job.ancestors]


class InvariantCheck:
    """Checks an invariant after a schedule. Create it before the schedule, to leave out earlier calls on mocks."""

    def __init__(self, sandbox: Sandbox, invariant: Invariant) -> None:
        self._sandbox, self._invariant = sandbox, invariant
        self._earlier = {key: len(mock.mock_calls) for key, mock in self._mocks()}

    def check(self, jobs: Sequence[Job]) -> None:
        """Raise `Violation` if the invariant raises, or returns a false value other than None."""
        mock_calls = {key: mock.mock_calls[self._earlier[key] :] for key, mock in self._mocks()}
        try:
            answer = self._invariant(Run(self._sandbox, jobs, mock_calls))
            if inspect.isawaitable(answer):
                answer = self._sandbox.run(answer).result()
        except Exception as error:  # noqa: BLE001 - it becomes the cause of the test's failure
            first, *rest = str(error).splitlines() or [""]
            details = [f"{type(error).__name__}: {first}".removesuffix(": "), *rest]
            raise Violation(HEADLINE, details, cause=from_user_code(error)) from None
        if answer is not None and not answer:
            raise Violation(HEADLINE, [f"It returned {answer!r}."])

    def _mocks(self) -> Iterable[tuple[object, NonCallableMock]]:
        return ((key, each) for key, each in self._sandbox.dependencies.items() if isinstance(each, NonCallableMock))
