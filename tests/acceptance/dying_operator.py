"""Runs the CLI, and kills it after it has resent dead-lettered messages but removed only some of the originals."""

import asyncio
import os
import signal
import sys
from collections.abc import AsyncGenerator, Sequence
from dataclasses import replace
from itertools import count

from shared.cli.main import main
from shared.operations.failed_messages.model import FailedMessage, OpenMessage
from shared.operations.failed_messages.sources.dead_letters import DeadLetters
from shared.operations.status.report import SOURCES

REMOVED_BEFORE_KILL = 600
"""The number of messages that the command removes from the dead-letter queue before it is killed."""


class Dying(DeadLetters):
    """Removes `REMOVED_BEFORE_KILL` messages, and kills the process instead of removing the next one.

    A receive call can return fewer messages than requested, so a batch can end anywhere. The next removal is the first
    moment at which a message has certainly been resent but not removed.
    """

    async def open(self, letters: Sequence[FailedMessage], *, lock: bool) -> AsyncGenerator[Sequence[OpenMessage]]:
        begun, done = count(1), count(1)
        removed_enough = asyncio.Event()

        def dying(opened: OpenMessage) -> OpenMessage:
            async def close(state: str, **options: bool) -> None:
                if next(begun) > REMOVED_BEFORE_KILL:
                    await removed_enough.wait()
                    os.kill(os.getpid(), signal.SIGKILL)
                await opened.remove(state, **options)
                if next(done) == REMOVED_BEFORE_KILL:
                    removed_enough.set()

            return replace(opened, remove=close)

        async for batch in super().open(letters, lock=lock):
            yield [dying(each) for each in batch]


if __name__ == "__main__":
    SOURCES["dead-letters"] = Dying
    sys.exit(main())
