"""One run from its beginning to its verdict: start everything, tell the stories, gather evidence, draw the balance."""

import asyncio
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from time import monotonic
from typing import Any

import aiohttp
from azure.core.exceptions import AzureError
from azure.servicebus.aio import ServiceBusClient

from local.stack import ControlFailed, Metric, PartFailed, Stack
from local.stack.supervisor import TOPOLOGY

from . import days, telemetry
from .backlog import handled, return_released, until_drained
from .bus import Bus
from .crash import Kills
from .database import open_database
from .parameters import Parameters
from .people import left_for_people
from .progress import Progress
from .report import differences, table, verdict, write_ledger
from .stage import Balance, Stage, Story
from .standstill import Standstill, until
from .stories import STORIES
from .summary import NEXT_STEPS, summary
from .topology import read_topology
from .whole import together, while_whole
from .words import counted

LEDGER = "ledger.json"
"""Beside the parts' logs."""
TELEMETRY = "telemetry.txt"
"""Beside it: all that the app told."""

SETTINGS = {
    "OTEL_METRIC_EXPORT_INTERVAL": str(telemetry.EXPORT_SECONDS * 1000),
    f"AzureWebJobs.{days.story.FUNCTION}.Disabled": "true",
    # Many sessions of three messages each: with host.json's values, the host would mostly wait in empty ones.
    "AzureFunctionsJobHost__extensions__serviceBus__sessionIdleTimeout": "00:00:00.25",
    "AzureFunctionsJobHost__extensions__serviceBus__maxConcurrentSessions": "48",
}

FAILURES = (PartFailed, ControlFailed, AzureError, aiohttp.ClientError, TimeoutError, OSError)
"""What parts, and clients of parts, raise."""


@dataclass(slots=True)
class Found:
    """What a run has come to so far: kept where it fails later."""

    standstills: list[str]
    """Stories that did not come to their end, and where they stood."""
    balances: list[Balance]
    """One a story."""
    told: list[Metric]
    """The app's own metrics."""
    kills: int = 0
    """Workers killed."""
    left: str = ""
    """For people: what operators would be told."""


async def run(parameters: Parameters, directory: Path, *, verbose: bool = False) -> int:
    """Do all of it; logs and ledger go to the directory. Answers the exit code."""
    progress, began = Progress(sys.stdout), monotonic()
    stories = [make(parameters) for make in STORIES]
    for story in stories:
        if verbose and story.outlook:
            progress.say(story.outlook)
    progress.go_on("Starting:")
    found = Found([], [], [])
    try:
        async with Stack.running(
            azurite=True,
            monitor=True,
            settings=SETTINGS | ({} if verbose else telemetry.reduced(parameters.orders)),
            logs=directory,
            told=lambda part: progress.go_on(f" {part}"),
        ) as stack:
            progress.go_on(f" ({monotonic() - began:.0f} s)\n")
            await while_whole(stack, _told_and_read(stories, stack, progress, found, directory))
            if verbose:
                found.left = await left_for_people(stack, directory)
    except FAILURES as failure:
        print(f"\n{why(failure, found.standstills)}\nLogs are in {directory}.", file=sys.stderr)
        return 1
    if verbose:
        _details(stories, found, progress)
    return _report(stories, found, directory, progress, began)


def ledger_of(balances: Sequence[Balance]) -> dict[str, Any]:
    """All ledgers as ledger.json has them."""
    return {name: value for balance in balances for name, value in balance.ledger.items()}


async def _told_and_read(stories: Sequence[Story], stack: Stack, progress: Progress, found: Found, logs: Path) -> None:
    """Tell the stories to their end, or as far as they go: the ledger then shows what is missing."""
    topology = read_topology(TOPOLOGY)
    async with (
        open_database(stack, topology) as database,
        ServiceBusClient.from_connection_string(stack.service_bus.connection_string) as client,
    ):
        kills = Kills(stack, progress, [story.kills for story in stories])
        stage = Stage(stack, topology, progress, database, Bus(stack.service_bus, client, topology), kills, logs)
        try:
            await _tell([story for story in stories if story.outlook], stage)
        except Standstill as standstill:
            found.standstills.append(str(standstill))
        found.kills = kills.count
        progress.say("Checking the brokers, database, storage and payment provider …")

        async def read_balances() -> None:
            found.balances = [await story.balance(stage) for story in stories]

        async def read_telemetry() -> None:
            await asyncio.sleep(telemetry.EXPORT_SECONDS)
            found.told = await telemetry.gather(stack.monitor)

        await together(read_balances(), read_telemetry(), stage.bus.close())


async def _tell(stories: Sequence[Story], stage: Stage) -> None:
    total = sum(story.messages for story in stories)

    async def state() -> str:
        return f"{await handled(stage):>7} of {total} messages ({counted(stage.kills.count, 'kill')})"

    returning = asyncio.create_task(return_released(stage))
    try:
        async with stage.progress.showing(state):
            await together(stage.kills.run(), *(story.tell(stage) for story in stories))
            await until_drained(stage)
            await until(stage.stack.host.status, lambda host: not host.in_flight)
    finally:
        returning.cancel()
        await asyncio.gather(returning, return_exceptions=True)


def why(failure: Exception, standstills: Sequence[str]) -> str:
    """What a failed run says: what went wrong before, and the reason by its name, for some exceptions have no text."""
    what = str(failure) if isinstance(failure, PartFailed) else f"{type(failure).__name__}: {failure}".rstrip(": ")
    return "\n".join([*standstills, f"The run failed: {what}"])


def _details(stories: Sequence[Story], found: Found, progress: Progress) -> None:
    for story, balance in zip(stories, found.balances, strict=True):
        if story.outlook:
            progress.say(f"\n{story.name}\n{table(balance.source, balance.rows)}")
    progress.say(f"\n{telemetry.table(found.told)}\n{telemetry.footnote(found.kills)}\n")
    progress.say(f"Output of `python -m ops status` before shutdown (try it with `make up`)\n{found.left}")


def _report(stories: Sequence[Story], found: Found, directory: Path, progress: Progress, began: float) -> int:
    write_ledger(ledger_of(found.balances), directory / LEDGER)
    (directory / TELEMETRY).write_text(telemetry.details(found.told), encoding="utf-8")
    ran = {story.name: balance for story, balance in zip(stories, found.balances, strict=True)}
    progress.say(f"\n{summary({story.name: ran[story.name].counts for story in stories if story.outlook})}\n")
    for note in (note for each in found.balances for note in each.notes):
        progress.say(note)
    wrong = [f"{name}: {fault}" for name, each in ran.items() for fault in (*differences(each.rows), *each.faults)]
    if found.standstills:
        progress.say("The run stalled. Planned messages that were not sent or processed count as lost.")
    code = verdict([*found.standstills, *wrong], progress)
    shown = directory.relative_to(Path.cwd()) if directory.is_relative_to(Path.cwd()) else directory
    progress.say(f"Finished in {monotonic() - began:.0f} s, with {counted(found.kills, 'worker')} killed (SIGKILL).")
    progress.say(f"{LEDGER}, {TELEMETRY}, traces.jsonl and logs are in {shown}\n\n{NEXT_STEPS}")
    return code
