"""Keeps the text of the app's exceptions from the Functions host, which exports it whatever the log levels are."""

from collections.abc import Awaitable, Callable, Iterator

from ...idempotency.diagnostics.awaited_reads import NoReads
from ...idempotency.diagnostics.code_locations import place_of
from ...idempotency.diagnostics.exception_text import SETTING, has_only_library_text, library_text, logs_tracebacks
from ...telemetry.causes import CauseLog

_MAX_DESCRIBED = 10
"""How many exceptions of a chain or group are described."""


class InvocationFailed(Exception):
    """Takes the place of an exception whose text, or that of a chained exception, may quote a message."""

    original: Exception


async def invoke[R](causes: CauseLog, run: Callable[[], Awaitable[R]]) -> R:
    """Run the body of a generated function, and log why it fails. Raise only what the host may record."""
    try:
        with causes, NoReads():
            return await run()
    except Exception as error:
        chain = list(_chain(error))
        if logs_tracebacks() or all(map(has_only_library_text, chain)):
            raise

        described = "\nCaused by ".join(map(_describe, chain[:_MAX_DESCRIBED]))
        failure = InvocationFailed(f"{described}\nTo see the omitted text, set {SETTING} to true.")
        failure.original = error

    # Inside the `except`, the original would become the context, which `from None` hides but does not remove.
    raise failure


def _chain(error: BaseException) -> Iterator[BaseException]:
    """Yield the exception, and once each of its causes, contexts and members."""
    seen: set[int] = set()
    pending: list[BaseException | None] = [error]
    while pending:
        current = pending.pop()
        if current is None or id(current) in seen:
            continue

        seen.add(id(current))
        yield current
        pending += [current.__context__, current.__cause__]
        if isinstance(current, BaseExceptionGroup):
            pending += reversed(current.exceptions)


def _describe(error: BaseException) -> str:
    text = library_text(error)
    return f"{place_of(error)}: {text}" if text else place_of(error)
