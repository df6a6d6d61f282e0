"""An operator's command that is killed in the middle: a batch is sent, and only some of it is taken off the pile."""

import asyncio
import os
import signal
import sys
from collections.abc import AsyncGenerator, Sequence
from dataclasses import replace
from itertools import count

from shared.cli.main import main
from shared.operations.dead_letters import DeadLetters
from shared.operations.failed_messages import FailedMessage, OpenMessage
from shared.operations.status import SOURCES

TAKEN_OFF = 600
"""Letters that it takes off the pile before it dies."""


class Dying(DeadLetters):
    """Its process is gone with the last of those."""

    async def open(self, letters: Sequence[FailedMessage], *, lock: bool) -> AsyncGenerator[Sequence[OpenMessage]]:
        begun, done = count(1), count(1)

        def dying(opened: OpenMessage) -> OpenMessage:
            async def close(state: str) -> None:
                if next(begun) > TAKEN_OFF:
                    await asyncio.Event().wait()  # its turn never comes
                await opened.remove(state)
                if next(done) == TAKEN_OFF:
                    os.kill(os.getpid(), signal.SIGKILL)

            return replace(opened, remove=close)

        async for batch in super().open(letters, lock=lock):
            yield [dying(each) for each in batch]


if __name__ == "__main__":
    SOURCES["dead-letters"] = Dying
    sys.exit(main())
