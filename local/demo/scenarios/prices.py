"""The newest price of each article is kept, although prices arrive late or twice and the whole hub is replayed."""

from itertools import batched
from typing import NamedTuple

from ..context import Context
from ..evidence import Evidence
from ..hubs import BEFORE_FIRST_EVENT, Hub, send_batch
from ..messages import PRICES, TIMESTAMP, Event, encode
from ..parameters import Parameters
from ..progress import counted
from ..report import Report, Row, Summary
from ..scenario import Scenario

HUB = "price-changes"
CONSUMER = "price_changed"
EVENTS_PER_PRICE = 10
"""The run has one price change for this many stock events."""
BATCH_SIZE = 10
LARGEST_DELAY = 3.0
"""The number of positions by which a price can be late."""


class Price(NamedTuple):
    sku: str
    revision: int
    amount: str

    def event(self) -> Event:
        content = {"sku": self.sku, "price": self.amount, "currency": "EUR", "revision": self.revision}
        return Event(self.sku, None, encode(content | {"changedAt": TIMESTAMP}))


class Prices(Scenario):
    name = "Prices (latest state)"
    ledger_key = "prices"

    def __init__(self, parameters: Parameters) -> None:
        random = parameters.random()
        histories: dict[str, list[Price]] = {sku: [] for sku in PRICES}
        for _ in range(parameters.events // EVENTS_PER_PRICE):
            sku = random.choice(sorted(PRICES))
            amount = f"{random.randint(1, 99)}.{random.randint(0, 99):02}"
            histories[sku].append(Price(sku, len(histories[sku]) + 1, amount))
        self.newest_revisions = {sku: len(history) for sku, history in histories.items() if history}

        self.batches: list[tuple[Price, ...]] = []
        for history in histories.values():
            copies = random.sample(history, round(parameters.duplicates * len(history)))
            delayed = sorted(history + copies, key=lambda price: price.revision + random.uniform(0, LARGEST_DELAY))
            self.batches += batched(delayed, BATCH_SIZE, strict=False)
        random.shuffle(self.batches)
        self.messages = sum(map(len, self.batches))
        self.enabled = bool(self.batches)
        self.description = (
            f"{counted(self.messages, 'price')} of {counted(len(self.newest_revisions), 'article')}, many of them late;"
            " the whole hub is read again."
        )

    async def run(self, context: Context) -> None:
        async with Hub.open(context.stack, HUB) as hub:
            for batch in self.batches:
                await send_batch(hub.producer, [price.event() for price in batch])
            await context.kills.finished.wait()
            await hub.until_caught_up()
            for partition in await hub.partitions():
                if partition.events:
                    await hub.rewind(CONSUMER, partition.id, BEFORE_FIRST_EVENT)
            await hub.until_caught_up()

    def check(self, evidence: Evidence) -> Report:
        stored = [
            Price(document.partition, document.content["version"], document.content["price"])
            for document in evidence.documents["prices"]
        ]
        sent = {price for batch in self.batches for price in batch}
        missing = self.newest_revisions.keys() - {price.sku for price in stored}
        wrong = len(missing) + sum(price not in sent for price in stored)
        outdated = sum(price.revision < self.newest_revisions.get(price.sku, 0) for price in stored)

        hub = evidence.hubs[HUB]
        rows = [
            Row("prices sent", hub.sent, self.messages, key="sent"),
            Row("deliveries", hub.delivered, key="delivered"),
            Row("articles with a price", len(stored), len(self.newest_revisions), key="articles"),
            Row("overwritten by an older price", outdated, 0, key="overwritten_by_older"),
            Row("wrong", wrong, 0, key="wrong"),
        ]
        # Revisions count up from 1, so an article's stored revision is the number of its distinct prices.
        distinct = sum(price.revision for price in stored)
        parked = len(evidence.parked[CONSUMER])
        summary = Summary(hub.sent, hub.sent - distinct - parked, parked, lost=wrong, doubled=outdated)
        return Report("read from prices and database", rows, summary)
