"""Keeps the app's own functions from stalling a command, or from making it blame a healthy service.

To describe a failed message, a command calls functions such as `parse=` and `partition=`. They can wait for a service
that the operator's machine cannot reach. They also block the event loop, and cannot move to another thread, because
they may use an object such as an SQLite connection, which works only on the thread that imported the app.

* A request that is under way would miss its deadline meanwhile, so the functions wait for a `turn` without requests.
* A list can do without its partitions, so it gives up an `attempt` that keeps failing slowly.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from time import monotonic

from ...idempotency import Rejection
from ..errors import Gaps, InvalidRequest
from ..text import first_names

_SLOW_SECONDS = 0.25
_MAX_SLOW_FAILURES = 2
_NAMES_SHOWN = 10

_current: ContextVar["AppCode"] = ContextVar("app_code")
_is_in_request = ContextVar("is_in_request", default=False)


class AppCode:
    """The state of one command, or of one request to the console. Its tasks share it."""

    def __init__(self) -> None:
        self.given_up: set[str] = set()
        """The consumers for which an attempt has been left out."""
        self.unreadable: set[str] = set()
        """The stored items that `skipping_unreadable` has left out."""
        self._slow_failures = Counter[tuple[str, bool]]()
        self._requests = 0
        self._no_requests = asyncio.Event()

    @classmethod
    def begin(cls) -> None:
        """Give the current task, and the tasks that it starts, a state of their own."""
        _current.set(cls())

    @classmethod
    def current(cls) -> "AppCode":
        return _current.get(None) or cls()

    @contextmanager
    def request(self) -> Iterator[None]:
        """Enclose a request to a service, including its deadline."""
        was_in_request = _is_in_request.get()
        _is_in_request.set(True)
        self._requests += 1
        self._no_requests.clear()
        try:
            yield
        finally:
            _is_in_request.set(was_in_request)
            self._requests -= 1
            if not self._requests:
                self._no_requests.set()

    async def turn(self) -> None:
        """Wait until no request is under way. The turn lasts until the caller's next `await`."""
        while self._requests and not _is_in_request.get():  # A request cannot wait for its own end.
            await self._no_requests.wait()

    def attempt[T](self, consumer: str, call: Callable[[], T], *, is_fallback: bool = False) -> T | None:
        """Return the result of a call of the app's code, or None if it fails or has been given up.

        A slow call that answers or rejects its message never counts, because scripts, the warning of a filter and the
        audit trail need the results of the other messages. A fallback is given up separately.
        """
        kind = consumer, is_fallback
        failures = self._slow_failures[kind]
        if failures >= _MAX_SLOW_FAILURES:
            self.given_up.add(consumer)
            return None

        began = monotonic()
        try:
            result = call()
        except (Exception, SystemExit) as error:  # noqa: BLE001 - the app's functions may raise anything
            is_slow_failure = monotonic() - began > _SLOW_SECONDS and not isinstance(error, Rejection)
            self._slow_failures[kind] = failures + 1 if is_slow_failure else 0
            return None

        self._slow_failures[kind] = self._slow_failures[consumer, True] = 0
        return result

    def report(self, gaps: Gaps) -> None:
        """Add an error for the unreadable items, and a note for each consumer for which an attempt was left out."""
        if self.unreadable:
            names = first_names(sorted(self.unreadable), _NAMES_SHOWN)
            problem = f"These items are left out, because they are damaged, or a newer release wrote them: {names}."
            gaps.add(InvalidRequest(f"{problem} Restore them, or use the release that the app runs."))

        for consumer in sorted(self.given_up):
            gaps.note(
                f"Partitions of {consumer} may be left out, because its code failed slowly twice in a row. "
                "Check that this machine can reach the services that parse=, partition= and the validators call."
            )
