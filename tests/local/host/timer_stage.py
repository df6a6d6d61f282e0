"""A running host with the timer sample app, and what its timers wrote down."""

import json
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass
from datetime import datetime, timedelta
from pathlib import Path
from types import MappingProxyType
from typing import Any

import aiohttp
from azure.storage.blob.aio import ContainerClient

from local.host.host import FunctionsHost
from local.host.storage import HOSTS_CONTAINER
from tests.support.host_stage import HostStage, recording_settings
from tests.support.waiting import eventually

TIMER_APP = Path(__file__).parent / "timer_app"
HOUR = timedelta(hours=1)
# More than any run begins early or late here.
MOMENT = timedelta(seconds=1)
# Tests begin in an hour that still has so much time left that none of its end comes by itself.
LAST_MINUTE = 50


@dataclass
class TimerStage(HostStage):
    """The host's id is the folder's name, so stages with the same folder share the status of their timers."""

    folder: Path
    container: ContainerClient

    def seen(self, function: str) -> list[dict[str, Any]]:
        return self.records(function=function)

    async def sees(self, function: str, number: int) -> list[dict[str, Any]]:
        return await self.wait_for_records(number, function=function)

    def order(self, function: str, do: str) -> None:
        """What the function's next run shall do."""
        (self.folder / function).write_text(do)

    async def status(self, function: str) -> dict[str, datetime] | None:
        """The stored status."""
        blob = self.container.get_blob_client(f"timers/{self.folder.name}/Host.Functions.{function}/status")
        if not await blob.exists():
            return None
        content = json.loads(await (await blob.download_blob()).readall())
        return {name: datetime.fromisoformat(text) for name, text in content.items()}

    async def first_status(self, function: str) -> dict[str, datetime]:
        """Waits until there is one: from then on the timer runs."""
        return await eventually(lambda: self.status(function))

    async def updated(self, function: str, before: dict[str, datetime]) -> dict[str, datetime]:
        """Waits until the status is another one than before."""

        async def changed() -> dict[str, datetime] | None:
            status = await self.status(function)
            return status if status != before else None

        return await eventually(changed)

    def advance_to(self, moment: datetime) -> None:
        self.host.advance_clock(max(moment - self.host.now(), timedelta()))

    async def run_by_hand(self, function: str, body: str) -> int:
        url = f"{self.host.url}/admin/functions/{function}"
        async with aiohttp.ClientSession() as session, session.post(url, data=body) as answer:
            return answer.status


@asynccontextmanager
async def staged_timers(
    storage: str,
    folder: Path,
    *,
    ahead: timedelta = timedelta(),
    hourly: str = "0 0 * * * *",
    off: str = "nobody",
    app: Path = TIMER_APP,
    more: Mapping[str, str] = MappingProxyType({}),
    stop_grace: timedelta | None = None,
) -> AsyncIterator[TimerStage]:
    """A host whose clock is so far ahead; it is the same app to its storage as long as the folder is the same.

    `off`: a function that its app setting switches off. `more`: settings that another app than the sample needs.
    """
    seen = folder / "seen.jsonl"
    settings = {
        "AzureWebJobsStorage": storage,
        "AzureFunctionsWebHost__hostId": folder.name,
        **recording_settings(seen),
        "HOURLY": hourly,
        f"AzureWebJobs.{off}.Disabled": "true",
        **more,
    }
    host = FunctionsHost(app, settings, stop_grace=stop_grace)
    host.advance_clock(ahead)
    if host.now().minute >= LAST_MINUTE:
        host.advance_clock(timedelta(minutes=60 - LAST_MINUTE))
    async with ContainerClient.from_connection_string(storage, HOSTS_CONTAINER) as container:
        try:
            await host.start()
            yield TimerStage(host, seen, folder, container)
        finally:
            await host.stop()


def due(seen: dict[str, Any]) -> datetime:
    """The time that was due, for runs by the schedule."""
    return datetime.fromisoformat(seen["status"]["Next"])
