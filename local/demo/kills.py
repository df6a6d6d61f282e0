"""Kills the worker while the database or the payment provider holds its requests."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from enum import IntEnum
from typing import Any, Literal, NamedTuple

from local.stack import Cosmos, Payments, Stack
from local.stack.cosmos import Fault

from .progress import Progress, counted
from .waiting import deadline, together

type Action = Callable[[], Awaitable[None]]
type Moment = Literal["before", "after"]
"""Whether the worker dies before or after the database applies a commit."""

POLL_SECONDS = 0.1


def moment_of(kill: int) -> Moment:
    """Successive kills alternate."""
    return "after" if kill % 2 else "before"


class Phase(IntEnum):
    """The order in which the scenarios prepare for one kill."""

    QUIET = 0
    """While nothing else commits: for a hold that cannot name its partition."""
    RELAYED = 1
    """For a message that must pass the outbox relay, which a later hold blocks."""
    LAST = 2


class _Participant(NamedTuple):
    description: str
    prepare: Action
    phase: Phase
    restarted: asyncio.Event


class Kills:
    """Scenarios share each kill, because starting a worker takes longer than most scenarios do."""

    def __init__(self, stack: Stack, progress: Progress, wanted: Sequence[int]) -> None:
        """`wanted` has, for each scenario, the number of times that it will call `join`."""
        self._stack = stack
        self._progress = progress
        self._wanted = wanted
        self._joined: asyncio.Queue[_Participant] = asyncio.Queue()
        self.count = 0
        self.finished = asyncio.Event()

    async def join(self, description: str, prepare: Action, phase: Phase = Phase.LAST) -> None:
        """Take part in the next kill, and return when a new worker is running.

        `prepare` makes the app send a request, and returns once a service holds it.
        """
        restarted = asyncio.Event()
        self._joined.put_nowait(_Participant(description, prepare, phase, restarted))
        await restarted.wait()

    async def run(self) -> None:
        for kill in range(max(self._wanted)):
            await self._kill([await self._joined.get() for wanted in self._wanted if wanted > kill])
        self.finished.set()

    async def _kill(self, participants: Sequence[_Participant]) -> None:
        for phase in Phase:
            await together(*(each.prepare() for each in participants if each.phase is phase))
        killed = await self._stack.host.kill_worker()
        self.count += 1
        await self._stack.cosmos.clear_faults()
        await self._stack.cosmos.release()
        await self._stack.payments.release()
        self._progress.say(f"Killed worker {killed.worker_pid} with {counted(killed.in_flight, 'invocation')} running:")
        for description in sorted(each.description for each in participants):
            self._progress.say(f"  {description}")
        await self._stack.host.wait_running(after=killed)
        for participant in participants:
            participant.restarted.set()


async def hold_commit(
    cosmos: Cosmos, moment: Moment, send: Action, container: str, partition: str | None = None
) -> None:
    """Hold the next commit in a container or partition, which `send` causes."""
    fault = Fault(operation="Batch", container=container, when=moment, hold=True, drop=moment == "before")
    if partition is not None:
        fault["partition_key"] = partition
    await cosmos.fault(**fault)
    await send()
    await until_commit_held(cosmos, container, partition)


async def until_commit_held(cosmos: Cosmos, container: str, partition: str | None) -> None:
    def matches(request: dict[str, Any]) -> bool:
        return request["container"] == container and partition in (None, *request["partition_key"])

    await until_held(cosmos, 1, matches)


async def until_held(
    service: Cosmos | Payments, number: int, matches: Callable[[dict[str, Any]], bool] = lambda _: True
) -> None:
    """Wait until the service holds this many matching requests. Raises `Stalled` if the app does not send them."""
    async with deadline(f"the app's request to {service.channel.part}"):
        while sum(map(matches, await service.holds())) < number:  # noqa: ASYNC110 - polls another process
            await asyncio.sleep(POLL_SECONDS)
