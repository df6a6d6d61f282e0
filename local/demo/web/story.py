"""Asks as clients do: again after an error, under the same key, until there is an answer."""

import asyncio
import json
from collections import defaultdict
from dataclasses import asdict
from functools import partial
from typing import Self

import aiohttp

from ..crash import Trap, Turn, hold_commit
from ..orders.entities import Order
from ..parameters import Parameters
from ..producers import body
from ..report import read_seconds
from ..stage import Balance, Stage
from ..summary import Counts
from ..whole import together
from .ledger import Answer, reckon, rows
from .plan import Plan, draw, outlook

ROUTE = "/api/orders"
ASK_SECONDS = 60.0
"""For a request and its repetitions; one takes some milliseconds, and a new worker a second."""
PAUSE_SECONDS = 0.2
"""Between two tries."""
_SERVER_ERROR = 500
"""From here on a request is sent again (RFC 9110, section 15.6)."""


class WebStory:
    """Orders over HTTP: told, and proved."""

    name = "Orders (HTTP)"

    def __init__(self, plan: Plan) -> None:
        self._plan = plan
        self._answers: defaultdict[str, list[Answer]] = defaultdict(list)
        self.kills = int(plan.dies_at is not None)
        self.messages = 0

    @classmethod
    def drawn(cls, parameters: Parameters) -> Self:
        """A story of this size."""
        return cls(draw(parameters))

    @property
    def outlook(self) -> str:
        """As `Story.outlook`."""
        return outlook(self._plan)

    async def tell(self, stage: Stage) -> None:
        """As `Story.tell`. Raises Standstill, ControlFailed, TimeoutError."""
        async with aiohttp.ClientSession(stage.stack.host.url) as client:
            for position, order in enumerate(self._plan.orders):
                if position == self._plan.dies_at:
                    await self._worker_dies_on(order, client, stage)
                else:
                    clients = 2 if order in self._plan.twice else 1
                    await asyncio.gather(*(self._ask(client, order) for _ in range(clients)))
            for order in (*self._plan.again, self._plan.reused):
                await self._ask(client, order)

    async def balance(self, stage: Stage) -> Balance:
        """As `Story.balance`."""
        async with asyncio.timeout(read_seconds(len(self._plan.orders))):
            documents = await stage.documents("orders")
        ledger = reckon(self._plan, self._answers, documents)
        sent = sum(map(len, self._answers.values()))
        counts = Counts(sent, ledger.replayed, ledger.refused, ledger.lost, ledger.doubled)
        return Balance("read from responses and database", rows(self._plan, ledger), {"web": asdict(ledger)}, counts)

    async def _ask(self, client: aiohttp.ClientSession, order: Order) -> None:
        """Until there is an answer that is one."""
        form = {name: value for name, value in order.as_json().items() if name not in ("orderId", "placedAt")}
        headers = {"Idempotency-Key": f'"{order.order_id}"', "Content-Type": "application/json"}
        async with asyncio.timeout(ASK_SECONDS):
            while True:
                async with client.post(ROUTE, data=body(form), headers=headers) as response:
                    text = await response.text()
                if response.status < _SERVER_ERROR:
                    break
                await asyncio.sleep(PAUSE_SECONDS)
        order_id = str(json.loads(text).get("orderId", ""))
        replayed = "Idempotent-Replayed" in response.headers
        self._answers[order.order_id].append(Answer(response.status, replayed, text, order_id))

    async def _worker_dies_on(self, order: Order, client: aiohttp.ClientSession, stage: Stage) -> None:
        """Whoever waits for an answer gets an error, and asks again."""
        armed = asyncio.Event()

        async def arm() -> None:
            armed.set()

        async def ask() -> None:
            await armed.wait()
            await self._ask(client, order)

        spring = partial(hold_commit, stage.stack.cosmos, "after", arm, "orders")
        trap = Trap(f"{self.name}: after a commit, before the response", spring, Turn.QUIET)
        await together(stage.kills.join(trap), ask())
        await stage.kills.finished.wait()
