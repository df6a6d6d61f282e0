"""A broker with sessions and a topic, a running host with the sample app, and what the app wrote down."""

import asyncio
import logging
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path
from typing import Any

from azure.servicebus import ServiceBusMessage
from azure.servicebus.aio import ServiceBusClient

from local.host.host import FunctionsHost
from local.service_bus import ServiceBus
from tests.support.host_stage import HostStage, recording_settings
from tests.support.waiting import eventually

SESSION_APP = Path(__file__).parent / "session_app"
TOPOLOGY = {
    "queues": {"steps": {"requiresSession": True, "maxDeliveryCount": 3, "lockDuration": "PT1M"}},
    "topics": {"news": {"subscriptions": {"readers": {}, "followers": {"requiresSession": True}}}},
}
# In host.json of the sample app.
SESSIONS, IDLE = 3, 20
# Seconds after which a session has noticed that its time is over.
NOTICED = 1.5


class Held(logging.Handler):
    """Counts the sessions that hosts hold, by what they log."""

    def __init__(self) -> None:
        super().__init__(logging.DEBUG)
        self.number = 0

    def emit(self, record: logging.LogRecord) -> None:
        self.number += (" has the session " in record.getMessage()) - (" has let the session " in record.getMessage())


@dataclass
class SessionStage(HostStage):
    bus: ServiceBus
    client: ServiceBusClient
    held: Held

    async def send(self, session: str, *bodies: str, **properties: Any) -> None:
        await self.send_all(*(message(session, body, **properties) for body in bodies))

    async def send_all(self, *messages: ServiceBusMessage) -> None:
        """Sends all in one batch, so that they stand side by side."""
        async with self.client.get_queue_sender("steps") as sender:
            await sender.send_messages(list(messages))

    def seen(self, session: str) -> list[dict[str, Any]]:
        return self.records(session=session)

    def deliveries(self, session: str) -> list[tuple[str, int]]:
        """Bodies and delivery counts, in the order of their coming."""
        return [(each["body"], each["delivery_count"]) for each in self.seen(session)]

    async def sees(self, session: str, number: int) -> list[dict[str, Any]]:
        return await self.wait_for_records(number, session=session)

    def advance(self, seconds: float) -> None:
        """Moves both clocks."""
        self.bus.advance(seconds)
        self.host.advance_clock(timedelta(seconds=seconds))

    async def idle(self, done: Callable[[], Awaitable[bool] | bool]) -> None:
        """Lets sessions idle, by the host's clock, until it is so; then brings the broker's clock there, too."""
        time = asyncio.get_running_loop().time
        next_step = 0.0

        async def advanced() -> bool:
            nonlocal next_step
            answer = done()
            is_done = await answer if isinstance(answer, Awaitable) else answer
            if not is_done and time() > next_step:
                self.host.advance_clock(timedelta(seconds=IDLE))
                next_step = time() + NOTICED  # not sooner: locks would run out
            return is_done

        await eventually(advanced)
        self.bus.advance(max((self.host.now() - self.bus.clock.now()).total_seconds(), 0.0))


def message(session: str, body: str, **properties: Any) -> ServiceBusMessage:
    """A message of a session."""
    return ServiceBusMessage(body, session_id=session, application_properties=properties)


@asynccontextmanager
async def staged_sessions(bus: ServiceBus, folder: Path) -> AsyncIterator[SessionStage]:
    """A host of its own on the broker."""
    seen = folder / "seen.jsonl"
    settings = {"Broker": bus.connection_string, "READERS": "readers", **recording_settings(seen)}
    held = Held()
    logging.getLogger("local.host").addHandler(held)
    async with (
        FunctionsHost.running(SESSION_APP, settings) as host,
        ServiceBusClient.from_connection_string(bus.connection_string) as client,
    ):
        host.advance_clock(max(bus.clock.now() - host.now(), timedelta()))
        yield SessionStage(host, seen, bus, client, held)
