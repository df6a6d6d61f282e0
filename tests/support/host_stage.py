"""Reads the records of an app that uses `recording.py`, and releases the invocations that it holds open."""

import json
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import aiohttp

from local.host.host import FunctionsHost
from local.stack import EventHubs, ServiceBus

from .waiting import eventually

_ROOT = Path(__file__).parents[2]


def recording_settings(seen_file: Path) -> dict[str, str]:
    """Return the app settings with which an app can import `recording.py` and record to `seen_file`."""
    return {"SEEN": str(seen_file), "PYTHONPATH": str(_ROOT)}


def with_session[Broker: (ServiceBus, EventHubs)](broker: Broker, session: aiohttp.ClientSession) -> Broker:
    """Return a client of the same broker for another event loop. A session works only on the loop that created it."""
    return replace(broker, channel=replace(broker.channel, session=session))


@dataclass
class HostStage:
    """A running host and its app's records. Each kind of trigger has a subclass."""

    host: FunctionsHost
    seen_file: Path
    _forgotten: int = field(default=0, init=False)

    def _lines(self) -> list[str]:
        text = self.seen_file.read_text() if self.seen_file.exists() else ""
        return text.rpartition("\n")[0].splitlines()  # the last line may still be being written

    def forget_records(self) -> None:
        """Leave out what has been recorded so far, so that the next test can use the same host."""
        self._forgotten = len(self._lines())

    def records(self, **wanted: object) -> list[dict[str, Any]]:
        """Return the records whose fields have these values."""
        records = [json.loads(line) for line in self._lines()[self._forgotten :]]
        return [each for each in records if wanted.items() <= each.items()]

    async def wait_for_records(self, number: int, **wanted: object) -> list[dict[str, Any]]:
        await eventually(lambda: len(self.records(**wanted)) >= number)
        return self.records(**wanted)

    async def release(self) -> None:
        """Let every invocation continue that is waiting now."""
        async with aiohttp.ClientSession() as session, session.get(f"{self.host.url}/api/release") as response:
            assert response.status == 200

    async def release_all(self) -> None:
        """Release invocations until none is running."""

        async def is_idle() -> bool:
            await self.release()
            return self.host.in_flight == 0

        await eventually(is_idle)
