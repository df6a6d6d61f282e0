"""The two ways in which an operation fails. Both carry one line: what failed, the cause and the next step."""

import asyncio
from collections.abc import Awaitable, Iterable, Sequence


class InvalidRequest(Exception):
    """An argument or a setting is wrong. Running the same command again does not help."""


class ServiceUnavailable(Exception):
    """A service failed or did not respond. It is safe to run the same command again."""


def first_line(error: BaseException) -> str:
    """An error without the headers and bodies that the Azure SDKs append."""
    return str(error).strip().partition("\n")[0].rstrip(". \r") or type(error).__name__


class Gaps:
    """What a report is missing. One failed service does not hide the results of the others."""

    def __init__(self) -> None:
        self.errors: list[InvalidRequest | ServiceUnavailable] = []
        self.notes: list[str] = []
        """Limits that were reached, and optional sources that were not read."""

    async def collect[T](self, results: Awaitable[Sequence[T]]) -> Sequence[T]:
        """The results, or none if reading them failed."""
        try:
            return await results
        except (InvalidRequest, ServiceUnavailable) as error:
            if str(error) not in map(str, self.errors):
                self.errors.append(error)
            return ()

    def note(self, text: str) -> None:
        if text not in self.notes:
            self.notes.append(text)


async def gather[T](calls: Iterable[Awaitable[T]]) -> list[T]:
    """Run calls concurrently, each to its end, and then raise the first failure."""
    tasks = [asyncio.ensure_future(call) for call in calls]
    await asyncio.gather(*tasks, return_exceptions=True)
    return [task.result() for task in tasks]
