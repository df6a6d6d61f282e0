"""Defines the errors that operator tasks raise, and helpers for collecting them.

An error's message is one line that says what failed, why, and what to do next.
"""

import asyncio
import re
from collections.abc import Awaitable, Iterable, Sequence

from .text import with_arguments


class InvalidRequest(Exception):
    """An argument or a setting is wrong. Running the same command again does not help.

    `arguments` are the command or options that follow the `advice`. If there is a `name`, `problem` continues the
    sentence that begins with that name, as in "was not found."
    """

    def __init__(self, problem: str, arguments: Sequence[str] = (), *, advice: str = "", name: str = "") -> None:
        self.text = f"{name} {problem} {advice}".strip()
        """The message without the arguments, which the console shows."""
        super().__init__(with_arguments(self.text, arguments))
        self.problem = f"It {problem}" if name else problem
        """What is wrong, without the item's name and without the advice."""
        self.arguments = arguments


class Misconfigured(InvalidRequest):
    """A setting, a role or a resource is wrong, so a request for any other item would fail too."""


class NotSignedIn(Misconfigured):
    """The operator has no valid sign-in. Every service that needs one fails for the same cause."""


class ServiceUnavailable(Exception):
    """A service failed or did not respond. It is safe to run the same command again."""


class CannotConnect(Misconfigured):
    """The settings lack a usable connection to a service."""


class Unreachable(ServiceUnavailable):
    """A service may not be running where the settings expect it."""


def first_line(error: BaseException, text: str = "") -> str:
    """The first line of an error's message or of `text`, without the headers and bodies that the Azure SDKs append."""
    line = (text or str(error)).strip().partition("\n")[0].rstrip(". \r")
    return re.sub(r"\bsig=[^&\s]+", "sig=REDACTED", line) or type(error).__name__  # the secret in a signed URL


def choices(consumers: Iterable[str]) -> str:
    """The sentence that follows "Unknown consumer"."""
    names = ", ".join(consumers)
    return f"Use one of: {names}." if names else "This app has none to which this applies."


class Gaps:
    """Collects the reasons why a report is incomplete, so that one failed service does not hide the other results."""

    def __init__(self) -> None:
        self.errors: list[InvalidRequest | ServiceUnavailable] = []
        self.notes: list[str] = []
        """Reasons other than errors: a search limit was reached, or an optional data source was not read."""
        self.warnings: list[str] = []
        """What the operator must not overlook, such as a remark on results that are too many to show."""
        self.is_search_partial = False
        """Whether a search of failed messages stopped at its limit, so that it cannot rule one out."""

    async def collect[T](self, results: Awaitable[Sequence[T]]) -> Sequence[T]:
        """Await the results. If that fails, record the error and return an empty sequence."""
        try:
            return await results
        except (InvalidRequest, ServiceUnavailable) as error:
            self.add(error)
            return ()

    def add(self, error: InvalidRequest | ServiceUnavailable) -> None:
        if str(error) not in map(str, self.errors):
            self.errors.append(error)

    def extend(self, other: "Gaps") -> None:
        """Add what a part of the report has collected."""
        known = set(map(str, self.errors))
        self.errors += [error for error in other.errors if str(error) not in known]
        self.notes += [note for note in other.notes if note not in self.notes]
        self.warnings += [warning for warning in other.warnings if warning not in self.warnings]
        self.is_search_partial |= other.is_search_partial

    def note(self, text: str) -> None:
        if text not in self.notes:
            self.notes.append(text)

    def note_failure(self, consequence: str, error: InvalidRequest | ServiceUnavailable) -> None:
        """Note that something optional could not be read."""
        self.note(f"{consequence} {error}")

    def warn(self, text: str) -> None:
        if text not in self.warnings:
            self.warnings.append(text)

    def note_partial_search(self, text: str) -> None:
        self.is_search_partial = True
        self.note(text)


async def gather[T](calls: Iterable[Awaitable[T]]) -> list[T]:
    """Run the calls concurrently, wait for all of them, and then raise the first failure, if any."""
    tasks = [asyncio.ensure_future(call) for call in calls]
    await asyncio.gather(*tasks, return_exceptions=True)
    return [task.result() for task in tasks]


async def even_if_cancelled(batch: Awaitable[None]) -> None:
    """Finish a batch before a cancellation takes effect, so that Ctrl-C leaves no item half changed or unreported."""
    task = asyncio.ensure_future(batch)
    try:
        await asyncio.shield(task)
    except asyncio.CancelledError:
        await task
        raise
