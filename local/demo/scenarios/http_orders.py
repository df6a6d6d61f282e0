"""Orders over HTTP: clients repeat requests, at once or later, and a worker dies before it has responded."""

import asyncio
import json
from collections import Counter
from dataclasses import replace
from functools import partial
from http import HTTPStatus
from typing import NamedTuple

import aiohttp

from ..context import Context
from ..database import Document, Effect
from ..evidence import Evidence
from ..kills import Phase, hold_commit
from ..messages import Order
from ..parameters import Parameters
from ..progress import counted
from ..report import Report, Row, Summary, lost_and_doubled
from ..scenario import Scenario
from ..waiting import deadline, together
from .orders import HTTP_PREFIX, effects_of

RETRY_SECONDS = 0.2


class Response(NamedTuple):
    key: str
    status: int
    replayed: bool
    body: str


class HttpOrders(Scenario):
    """A planned order's id is its idempotency key. The app chooses the id under which it stores the order."""

    name = "Orders (HTTP)"
    ledger_key = "web"

    def __init__(self, parameters: Parameters) -> None:
        random = parameters.random()
        count = max(5, parameters.orders // 10)
        self.orders = [Order.draw(n, random) for n in range(1, count + 1)]
        self.kills = min(1, parameters.crashes)
        # The worker dies on the first order, because the commits that an earlier one causes would be held instead.
        self.undisturbed = self.orders[self.kills :]
        self.copies = round(parameters.duplicates * count)
        self.concurrent = random.sample(self.undisturbed, self.copies // 2)
        self.repeated = random.sample(self.orders, self.copies - self.copies // 2)
        self.reused_key = random.choice(self.orders).altered()
        self.responses: list[Response] = []
        crash = "; the worker dies before one response" if self.kills else ""
        self.description = f"{counted(count, 'order')} over HTTP, {self.copies} of them sent twice{crash}."

    async def run(self, context: Context) -> None:
        async with aiohttp.ClientSession(context.stack.host.url) as client:
            if self.kills:
                await self._post_during_kill(context, client, self.orders[0])
            for order in self.undisturbed:
                clients = 2 if order in self.concurrent else 1
                await together(*(self._post(client, order) for _ in range(clients)))
            for order in (*self.repeated, self.reused_key):
                await self._post(client, order)
        context.http_orders_placed.set()

    async def _post(self, client: aiohttp.ClientSession, order: Order) -> None:
        """Retry after each server error with the same key, as a real client does."""
        content = order.content()
        del content["orderId"], content["placedAt"]
        headers = {"Idempotency-Key": f'"{order.id}"'}
        async with deadline("POST /api/orders to end without a server error"):
            while True:
                async with client.post("/api/orders", json=content, headers=headers) as response:
                    body = await response.text()
                if response.status < HTTPStatus.INTERNAL_SERVER_ERROR:
                    break
                await asyncio.sleep(RETRY_SECONDS)
        self.responses.append(Response(order.id, response.status, "Idempotent-Replayed" in response.headers, body))

    async def _post_during_kill(self, context: Context, client: aiohttp.ClientSession, order: Order) -> None:
        """The request outlasts the kill, so the hold only signals it to start."""
        ready = asyncio.Event()

        async def start_request() -> None:
            ready.set()

        async def post_when_ready() -> None:
            await ready.wait()
            await self._post(client, order)

        hold = partial(hold_commit, context.stack.cosmos, "after", start_request, "orders")
        kill = context.kills.join(f"{self.name}: after a commit, before the response", hold, Phase.QUIET)
        await together(kill, post_when_ready())
        await context.kills.finished.wait()

    def check(self, evidence: Evidence) -> Report:
        created = [response for response in self.responses if response.status == HTTPStatus.CREATED]
        stored_ids = {response.key: json.loads(response.body).get("orderId") for response in created}
        expected: Counter[Effect] = Counter()
        for order in self.orders:
            expected.update(replace(order, id=stored_ids.get(order.id, "")).effects())
        found = Counter(
            effect
            for document in evidence.documents["orders"]
            for effect in effects_of(document)
            if effect.kind in ("order", "order-line") and effect.partition.startswith(HTTP_PREFIX)
        )
        lost, doubled = lost_and_doubled(expected, found)

        replayed = sum(response.replayed for response in created)
        rejected = sum(response.status == HTTPStatus.UNPROCESSABLE_ENTITY for response in self.responses)
        conflicting = len({(response.key, response.body) for response in created}) - len(stored_ids)
        rows = [
            Row("responses with an order", len(created), len(self.orders) + self.copies, key="created"),
            Row("of those, replayed", replayed, key="replayed"),
            Row("rejected for a key with other content", rejected, 1, key="refused"),
            Row("conflicting responses to one key", conflicting, 0, key="contradictions"),
            Row("documents order", len(stored_http_orders(evidence)), len(self.orders), key="orders"),
            Row("lost", lost, 0, key="lost"),
            Row("doubled", doubled, 0, key="doubled"),
        ]
        errors = []
        if replayed < self.copies:  # The retry after a kill or a timeout may be a replay too.
            errors.append(f"replayed responses: {replayed} found, at least {self.copies} expected")
        summary = Summary(len(self.responses), replayed, rejected, lost, doubled)
        return Report("read from responses and database", rows, summary, errors=errors)


def stored_http_orders(evidence: Evidence) -> list[Document]:
    """No plan knows the ids of these orders, but they are published and charged like all others."""
    return [order for order in evidence.of_kind("orders", "order") if order.partition.startswith(HTTP_PREFIX)]
