"""The worker dies in the middle of its work: when that is, and how it is brought about."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import Any, Literal

from local.stack import Cosmos, Payments, Stack
from local.stack.cosmos import Fault

from .progress import Progress
from .standstill import Standstill
from .whole import together
from .words import counted

type Moment = Literal["before", "after"]
"""Whether the database has carried out the commit when the worker dies."""

MOMENTS: tuple[Moment, Moment] = ("before", "after")

TRAP_SECONDS = 20.0
"""Within so long a request has to come by, or the app makes none."""

POLL_SECONDS = 0.05


class Turn(IntEnum):
    """When a trap is set, relative to the other traps of the same kill."""

    QUIET = 0
    """First, while nothing else commits: for a trap that cannot name its partition."""
    RELAYED = 1
    """Next: for a trap whose message must pass the outbox relay, which a later trap blocks."""
    LAST = 2


@dataclass(frozen=True, slots=True)
class Trap:
    """One scenario's part in a kill."""

    description: str
    spring: Callable[[], Awaitable[None]]
    """Makes the app send a request, and returns once a service holds it."""
    turn: Turn = Turn.LAST


class Kills:
    """Scenarios share each kill, because starting a worker takes longer than most scenarios do."""

    def __init__(self, stack: Stack, progress: Progress, wanted: Sequence[int]) -> None:
        """`wanted` has, for each scenario, the number of times that it will call `join`."""
        self._stack = stack
        self._progress = progress
        self._wanted = wanted
        self._joined: asyncio.Queue[tuple[Trap, asyncio.Event]] = asyncio.Queue()
        self.count = 0
        self.finished = asyncio.Event()

    async def join(self, trap: Trap) -> None:
        """Take part in the next kill. Returns when a new worker is running."""
        restarted = asyncio.Event()
        self._joined.put_nowait((trap, restarted))
        await restarted.wait()

    async def run(self) -> None:
        """Perform every kill. Raises Standstill, ControlFailed."""
        while parties := sum(wanted > self.count for wanted in self._wanted):
            joined = [await self._joined.get() for _ in range(parties)]
            await self._kill([trap for trap, _ in joined])
            for _, restarted in joined:
                restarted.set()
        self.finished.set()

    async def _kill(self, traps: Sequence[Trap]) -> None:
        for turn in Turn:
            await together(*(trap.spring() for trap in traps if trap.turn is turn))
        killed = await self._stack.host.kill_worker()
        self.count += 1
        await self._stack.cosmos.clear_faults()
        await self._stack.cosmos.release()
        await self._stack.payments.release()
        self._progress.say(f"Killed worker {killed.worker_pid} with {counted(killed.in_flight, 'invocation')} running:")
        for description in sorted(trap.description for trap in traps):
            self._progress.say(f"  {description}")
        await self._stack.host.wait_running(after=killed)


async def hold_commit(
    cosmos: Cosmos, moment: Moment, cause: Callable[[], Awaitable[None]], container: str, partition: str | None = None
) -> None:
    """Hold the next commit in a container or partition; `cause` makes the app commit. Raises Standstill."""
    lost = moment == "before"  # the commit dies with the worker; otherwise only its answer does
    fault = Fault(operation="Batch", container=container, when=moment, hold=True, drop=lost)
    if partition is not None:
        fault["partition_key"] = partition
    await cosmos.fault(**fault)
    await cause()
    await until_commit_held(cosmos, container, partition)


async def until_commit_held(cosmos: Cosmos, container: str, partition: str | None) -> None:
    """Wait for a held request in this container or partition. Raises Standstill, ControlFailed."""
    await until_held(
        cosmos, 1, lambda held: held["container"] == container and partition in (None, *held["partition_key"])
    )


async def until_held(
    service: Cosmos | Payments, number: int = 1, matches: Callable[[dict[str, Any]], bool] = lambda _: True
) -> None:
    """Wait until a service holds back so many requests, as it was told to. Raises Standstill, ControlFailed."""
    try:
        async with asyncio.timeout(TRAP_SECONDS):
            while sum(map(matches, await service.holds())) < number:  # noqa: ASYNC110 - another process holds
                await asyncio.sleep(POLL_SECONDS)
    except TimeoutError as error:
        raise Standstill(f"{service.channel.part} did not get the expected request in {TRAP_SECONDS:.0f} s") from error
