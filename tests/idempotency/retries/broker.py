"""A Service Bus queue and its Functions hosts in virtual time, around real consumers."""

import asyncio
import heapq
import json
import random
from collections import Counter, defaultdict, deque
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any

from azure.functions.servicebus import ServiceBusMessage

from shared.idempotency import IdempotentConsumer, InboxMarker
from shared.idempotency.retries.policy import QueueLimits
from shared.stores.memory import MemoryStore
from shared.transports import service_bus
from tests.support.consumers import build_consumer
from tests.support.counter import DAY, parse
from tests.support.effect_bench import START, LoopClock

WORK = 0.1
"""Seconds that a handler takes."""
_RENEWAL_MARGIN = 10.0
"""The host renews a lock this many seconds before it would expire."""


def now() -> float:
    return asyncio.get_running_loop().time()


def limits(max_deliveries: int = 100, lock: float = 60, **others: Any) -> QueueLimits:
    return QueueLimits(max_deliveries=max_deliveries, lock=timedelta(seconds=lock), **others)


def handler_raising(error_of):
    """Return a handler that raises `error_of(number of the message)`, unless that is None."""

    async def handler(message, work):
        await asyncio.sleep(WORK)
        if error := error_of(message["n"]):
            raise error

    return handler


def consumer_of(handler, **changes: Any) -> IdempotentConsumer:
    parts = {
        "name": "test",
        "parse": parse,
        "partition": lambda delivery: delivery.partition_key,
        "handler": handler,
        "store": MemoryStore("key", clock=LoopClock()),
        "placement": InboxMarker(DAY),
        "clock": LoopClock(),
        "random": random.Random(1).random,  # noqa: S311
    }
    return build_consumer(**(parts | changes))


@dataclass
class Sent:
    at: float
    body: Any
    properties: dict[str, Any]
    deliveries: int = 0
    settlements: list[str] = field(default_factory=list)


class Queue:
    """Hands the oldest available message to a random instance with a free slot. Each consumer is one instance.

    A message with a `session_id` becomes available only when the earlier ones of its session are gone.
    """

    def __init__(self, limits: QueueLimits, *consumers: Any) -> None:
        self.limits = limits
        self.messages: list[Sent] = []
        self.completed: dict[int, float] = {}
        """When each message was completed."""
        self.dead: dict[int, str] = {}
        """Why each message was dead-lettered."""
        self.released: list[tuple[int, int]] = []
        """The message and its delivery count, for each invocation that returned without settling."""
        self._instances = [service_bus.QueueConsumer("queue", consumer) for consumer in consumers]
        self._running: Counter[int] = Counter()
        self._available: list[int] = []
        self._sessions: dict[str, deque[int]] = defaultdict(deque)
        self._random = random.Random(1)  # noqa: S311
        self._tasks: set[asyncio.Task] = set()
        self._drained = asyncio.Event()

    def send(self, count: int = 1, *, at: float = 0.0, used: int = 0, body: Any = None, **properties: Any) -> None:
        """Send messages, which are numbered from 0. `used` of their deliveries are gone before a consumer sees them."""
        for n in range(len(self.messages), len(self.messages) + count):
            self.messages.append(Sent(at, body or {"n": n}, {"partition_key": str(n)} | properties, used))
            asyncio.get_running_loop().call_at(at, self._arrive, n)

    async def run(self, seconds: float = 1e6) -> None:
        """Let time pass until every message is completed or dead-lettered, but for at most `seconds`."""
        self._drained.clear()
        timer = asyncio.get_running_loop().call_later(seconds, self._drained.set)
        await self._drained.wait()
        timer.cancel()

    def restart(self, instance: int, consumer: Any) -> None:
        """Give an instance's later invocations to another consumer."""
        self._instances[instance] = service_bus.QueueConsumer("queue", consumer)

    async def stop(self) -> None:
        """Cancel the invocations that are still running."""
        self._instances.clear()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def complete(self, lock_token: str) -> None:
        self.messages[int(lock_token)].settlements.append("complete")
        self.completed[int(lock_token)] = now()

    async def dead_letter(self, lock_token: str, reason: str, description: str) -> None:
        self.messages[int(lock_token)].settlements.append("dead_letter")
        self.dead[int(lock_token)] = f"{reason}: {description}"

    async def abandon(self, lock_token: str) -> None:
        self.messages[int(lock_token)].settlements.append("abandon")

    def _arrive(self, n: int) -> None:
        session = self.messages[n].properties.get("session_id")
        if session:
            self._sessions[session].append(n)
        if not session or len(self._sessions[session]) == 1:
            self._offer(n)

    def _remove_from_session(self, n: int) -> None:
        if session := self._sessions.get(self.messages[n].properties.get("session_id")):
            session.remove(n)
            if session:
                heapq.heappush(self._available, session[0])

    def _offer(self, n: int) -> None:
        if self.messages[n].deliveries >= self.limits.max_deliveries:
            self.dead[n] = "MaxDeliveryCountExceeded"
            self._remove_from_session(n)
        else:
            heapq.heappush(self._available, n)
        self._dispatch()

    def _dispatch(self) -> None:
        instances = range(len(self._instances))
        while self._available and (free := [each for each in instances if self._running[each] < self.limits.slots]):
            instance = self._random.choice(free)
            self._running[instance] += 1
            task = asyncio.create_task(self._invoke(instance, heapq.heappop(self._available)))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
        if len(self.completed) + len(self.dead) == len(self.messages):
            self._drained.set()

    async def _invoke(self, instance: int, n: int) -> None:
        sent, started = self.messages[n], now()
        sent.deliveries += 1
        settled_before = len(sent.settlements)
        message = ServiceBusMessage(
            body=json.dumps(sent.body).encode(),
            message_id=str(n),
            lock_token=str(n),
            delivery_count=sent.deliveries,
            enqueued_time_utc=START + timedelta(seconds=sent.at),
            application_properties={},
            user_properties={},
            **sent.properties,
        )
        try:
            await service_bus.consume(self._instances[instance], message, self, limits=self.limits)
        except Exception:  # noqa: BLE001 - the host abandons the message of a failed invocation
            await self.abandon(str(n))
        self._running[instance] -= 1
        if len(sent.settlements) == settled_before:
            self.released.append((n, sent.deliveries))
            lock = self.limits.lock.total_seconds()
            asyncio.get_running_loop().call_later(lock - (now() - started) % (lock - _RENEWAL_MARGIN), self._offer, n)
        elif sent.settlements[-1] == "abandon":
            self._offer(n)
        else:
            self._remove_from_session(n)
        self._dispatch()
