"""Opens failed messages batch by batch for a command that changes them, and removes them afterwards."""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import aclosing
from dataclasses import replace

from ...errors import InvalidRequest, ServiceUnavailable, even_if_cancelled, gather
from ..model import FailedMessage, FailedMessages, OpenMessage
from ..sources.lock_errors import NotOpened
from .results import Disposition, Report, Result

_NOT_RECEIVED = (
    "Not found, or locked by another receiver. If a command was just killed or interrupted, run this again in a minute."
)

type Process = Callable[[Sequence[OpenMessage], Report], Awaitable[None]]
"""Changes a batch. Before it raises an error, it reports each message that it may have changed."""


async def in_batches(
    source: FailedMessages, messages: Sequence[FailedMessage], process: Process, report: Report, *, lock: bool
) -> None:
    remaining = dict.fromkeys((message.name for message in messages), _NOT_RECEIVED)
    partitions: dict[str, Sequence[str]] = {}

    def report_with_partitions(result: Result) -> None:
        remaining.pop(result.name, None)
        report(replace(result, partitions=partitions[result.name]))

    try:
        async with aclosing(source.open(messages, lock=lock)) as batches:
            async for batch in batches:
                partitions = {message.failed.name: message.failed.partitions for message in batch}
                await even_if_cancelled(process(batch, report_with_partitions))
    except NotOpened as error:
        remaining.update(error.reasons)
    for name, reason in remaining.items():
        report(Result(name, Disposition.UNAVAILABLE, reason))


async def remove_each(
    messages: Sequence[OpenMessage], state: str, *, is_edited: bool = False
) -> dict[str, InvalidRequest | ServiceUnavailable]:
    """Try to remove all of the messages, and return the errors by name."""
    errors: dict[str, InvalidRequest | ServiceUnavailable] = {}

    async def remove(message: OpenMessage) -> None:
        try:
            await message.remove(state, is_edited=is_edited)
        except (InvalidRequest, ServiceUnavailable) as error:
            errors[message.failed.name] = error

    await gather(map(remove, messages))
    return errors
