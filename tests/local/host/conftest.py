"""A broker for the whole run; a host with queues of its own for each module that needs one."""

import json
import os
import subprocess
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from itertools import count
from pathlib import Path
from typing import Any

import aiohttp
import pytest
import pytest_asyncio
from azure.servicebus import ServiceBusMessage, ServiceBusReceivedMessage
from azure.servicebus.aio import ServiceBusClient, ServiceBusSender

from local.host.host import FunctionsHost
from local.stack import QueueStatistics, ServiceBus
from local.stack.azurite import PROGRAM, start_azurite
from local.stack.event_hubs import start_event_hubs
from local.stack.launcher import Launcher
from local.stack.service_bus import start_service_bus
from tests.support.host_stage import HostStage, recording_settings, with_session
from tests.support.waiting import eventually

from .event_hubs_stage import EventStage, Hubs, staged_events, topology

APP = Path(__file__).parent / "app"
REPOSITORY = Path(__file__).parents[3]
# Three for each stage.
QUEUES = 27
LOCK = timedelta(seconds=60)
_QUEUE_NAMES = (f"q{number}" for number in count())


@pytest_asyncio.fixture(scope="session", loop_scope="session")
async def broker(launcher: Launcher, tmp_path_factory: pytest.TempPathFactory) -> ServiceBus:
    queue = {
        "lockDuration": "PT1M",
        "maxDeliveryCount": 10,
        "defaultMessageTimeToLive": "P7D",
        "duplicateDetectionHistoryTimeWindow": "PT10M",
        "deadLetterResubmissionAllowance": "P14D",
    }
    topology = tmp_path_factory.mktemp("broker") / "topology.json"
    topology.write_text(
        json.dumps({"queues": {f"q{n}": queue for n in range(QUEUES)}, "database": "unused", "containers": {}})
    )
    return await start_service_bus(launcher, 0, 0, topology)


@dataclass
class Stage(HostStage):
    """A running host with the sample app, its queues, and what happened since the test began."""

    broker: ServiceBus
    client: ServiceBusClient
    queues: dict[str, str]
    _senders: dict[str, ServiceBusSender] = field(default_factory=dict)
    _counted_before: dict[str, QueueStatistics] = field(default_factory=dict)

    @property
    def amqp_port(self) -> int:
        endpoint = self.broker.connection_string.partition(";")[0]
        return int(endpoint.rpartition(":")[2])

    async def begin(self) -> None:
        """Counts from here on: tests of one module share a stage, because opening AMQP links takes most of the time."""
        self.forget_records()
        statistics = await self.broker.statistics()
        self._counted_before = {name: statistics[queue] for name, queue in self.queues.items()}

    async def send(self, queue: str, body: str | bytes = b"{}", do: str | None = None, **more: Any) -> None:
        properties = {"do": do} if do else {}
        message = ServiceBusMessage(body, application_properties=properties | more.pop("properties", {}), **more)
        if queue not in self._senders:
            self._senders[queue] = self.client.get_queue_sender(self.queues[queue])
        await self._senders[queue].send_messages(message)

    def seen(self) -> list[dict[str, Any]]:
        return self.records()

    async def sees(self, number: int) -> list[dict[str, Any]]:
        return await self.wait_for_records(number)

    async def count(self, queue: str, what: str) -> int:
        """By how much the broker's count has changed since the test began."""
        statistics = await self.broker.statistics()
        return getattr(statistics[self.queues[queue]], what) - getattr(self._counted_before[queue], what)

    async def counts(self, queue: str, number: int, what: str) -> None:
        """Waits until the broker has counted that many since the test began."""

        async def reached() -> bool:
            return await self.count(queue, what) >= number

        await eventually(reached)

    async def align_clocks(self) -> None:
        """Brings the host's clock to the broker's, which other tests have moved."""
        clock = await self.broker.channel.call("POST", "/clock", {"advance": 0})
        ahead = datetime.fromisoformat(clock["now"]) - self.host.now()
        self.host.advance_clock(max(ahead, timedelta()))

    async def idle(self) -> None:
        """Waits until no invocation runs."""
        await eventually(lambda: self.host.in_flight == 0)

    async def dead_letters(self, queue: str) -> list[ServiceBusReceivedMessage]:
        async with self.client.get_queue_receiver(self.queues[queue], sub_queue="deadletter") as receiver:
            return await receiver.receive_messages(max_message_count=1, max_wait_time=60)


@asynccontextmanager
async def staged(broker: ServiceBus, folder: Path) -> AsyncIterator[Stage]:
    """A stage of its own, with queues nobody else uses."""
    queues = {name: next(_QUEUE_NAMES) for name in ("work", "auto", "binary")}
    seen = folder / "seen.jsonl"
    settings = {f"{name.upper()}_QUEUE": queue for name, queue in queues.items()}
    settings |= {"Broker": broker.connection_string, **recording_settings(seen)}
    async with (
        FunctionsHost.running(APP, settings) as host,
        ServiceBusClient.from_connection_string(broker.connection_string) as client,
        aiohttp.ClientSession() as session,
    ):
        stage = Stage(host, seen, with_session(broker, session), client, queues)
        await stage.begin()
        yield stage


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def shared_stage(broker: ServiceBus, tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Stage]:
    async with staged(broker, tmp_path_factory.mktemp("stage")) as stage:
        yield stage


@pytest_asyncio.fixture(loop_scope="module")
async def stage(shared_stage: Stage) -> AsyncIterator[Stage]:
    """The module's stage, counting from now on; afterwards nothing runs, so that a failure stays one failure."""
    await shared_stage.begin()
    yield shared_stage
    await shared_stage.release_all()


@pytest_asyncio.fixture(scope="session", loop_scope="session")
async def launcher(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Launcher]:
    """Starts the parts that a whole run shares, and ends them after it."""
    async with AsyncExitStack() as exits, aiohttp.ClientSession() as session:
        yield Launcher(exits, session, tmp_path_factory.mktemp("parts"))


@pytest_asyncio.fixture(scope="session", loop_scope="session")
async def storage(launcher: Launcher) -> str:
    """The connection string of a storage account for the whole run."""
    if not PROGRAM.exists() and not os.environ.get("CI"):
        pytest.skip("azurite is not installed: sh local/prepare.sh azurite local/azurite/node_modules/.ready")
    return (await start_azurite(launcher, (0, 0, 0))).connection_string


@pytest_asyncio.fixture(scope="session", loop_scope="session")
async def hubs(launcher: Launcher, storage: str, tmp_path_factory: pytest.TempPathFactory) -> Hubs:
    """An event broker and a storage account for the whole run."""
    file = tmp_path_factory.mktemp("hubs") / "topology.json"
    file.write_text(json.dumps(topology()))
    broker = await start_event_hubs(launcher, 0, 0, file)
    return Hubs(broker, storage)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def shared_events(hubs: Hubs, tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[EventStage]:
    async with staged_events(hubs, tmp_path_factory.mktemp("events"), whole_app=True) as stage:
        yield stage


@pytest_asyncio.fixture(loop_scope="module")
async def events(shared_events: EventStage) -> AsyncIterator[EventStage]:
    """The module's stage with Event Hubs; what it has seen counts from now on."""
    shared_events.forget_records()
    yield shared_events
    await shared_events.release_all()


def is_alive(pid: int) -> bool:
    """True while the process exists and is no zombie (an orphan may wait for its reaper)."""
    state = subprocess.run(  # noqa: S603
        ["/bin/ps", "-o", "stat=", "-p", str(pid)], capture_output=True, text=True, check=False
    ).stdout
    return bool(state.strip()) and not state.startswith("Z")


@pytest.fixture
def make_app(tmp_path: Path) -> Callable[[str], Path]:
    """Makes an app folder around the source of its function_app.py."""

    def make(source: str) -> Path:
        folder = tmp_path / "app"
        folder.mkdir()
        (folder / "host.json").write_text('{"version": "2.0"}')
        (folder / "function_app.py").write_text("import azure.functions as func\napp = func.FunctionApp()\n" + source)
        return folder

    return make
