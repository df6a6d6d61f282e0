"""Stock movements on an event hub add up exactly, despite copies, invalid events, kills and a replayed partition."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from decimal import Decimal, InvalidOperation
from functools import partial
from math import ceil
from operator import itemgetter
from random import Random

from ..context import Context
from ..database import Document, Effect, count_kinds, split_by_owner
from ..evidence import Evidence
from ..hubs import Hub, ParkedEvent, send_batch
from ..kills import hold_commit, moment_of
from ..messages import UNSTABLE_IDS, Event, Movement, Outcome, encode, reformat, truncate
from ..parameters import Parameters
from ..progress import counted
from ..report import Report, Row, Summary, lost_and_doubled, rows_by_name, rows_of_other_consumers
from ..scenario import Scenario

HUB = "stock-movements"
CONSUMER = "record_movement"
CONTAINER = "stock"
SKUS = [f"{article}-{size}" for article in ("tea", "cup", "pot", "honey") for size in ("s", "m", "l")]
"""Enough for every partition of the hub to get some."""
LARGEST_BODY = 64 * 1024
"""The app's limit in bytes, which is lower than the hub's."""
LARGEST_BATCH = 40
"""The host delivers up to 100 events at once, so an invocation often has several batches."""
REUSED_IDS = 4
INVALID_VARIANTS = 7 + 1 + len(UNSTABLE_IDS)
"""The number of events that `_invalid_variants` returns."""
EVENTS_PER_INVALID = 20
"""At most one event in this many is invalid, and one more reuses an id, so that a small run has mostly valid ones."""


class Stock(Scenario):
    name = "Stock (Event Hubs)"
    ledger_key = "events"

    def __init__(self, parameters: Parameters) -> None:
        random = parameters.random()
        invalid_count = min(INVALID_VARIANTS, parameters.events // EVENTS_PER_INVALID)
        reused_count = min(REUSED_IDS, parameters.events // EVENTS_PER_INVALID)
        valid_count = parameters.events - invalid_count - reused_count
        distinct = ceil(valid_count / (1 + parameters.duplicates))
        drawn = [_draw_movement(n, random) for n in range(1, distinct + invalid_count + 1)]
        self.movements, spare = drawn[:distinct], drawn[distinct:]

        copies = [_copy(movement) for movement in random.sample(self.movements, valid_count - distinct)]
        reused = [_reuse_id(movement) for movement in random.sample(self.movements, reused_count)]
        variants = random.sample(range(INVALID_VARIANTS), invalid_count)
        invalid = [_invalid_variants(movement)[variant] for movement, variant in zip(spare, variants, strict=True)]
        self.rejected = reused + invalid
        self.batches = _batches(_streams(self.movements, copies + reused, invalid, random), random)

        # A kill needs a commit to hold, so it needs a batch with a new movement.
        committing = [
            n for n, batch in enumerate(self.batches) if any(each.outcome is Outcome.PROCESSED for each in batch)
        ]
        self.kills = min(parameters.crashes, len(committing))
        killed_batches = sorted(random.sample(committing, self.kills))
        self.moments = {batch: moment_of(kill) for kill, batch in enumerate(killed_batches)}
        self.replay_from = random.uniform(0, 0.5)
        """The position of the old checkpoint, as a share of its partition."""

        self.messages = parameters.events
        self.enabled = bool(self.batches)
        articles = len({movement.sku for movement in self.movements})
        self.description = (
            f"{counted(distinct, 'movement')} of {counted(articles, 'article')}, {len(copies)} sent again;"
            f" {counted(len(self.rejected), 'event')} that must be parked; {counted(self.kills, 'crash', 'es')};\n"
            "one partition is read again from an old checkpoint."
        )

    async def run(self, context: Context) -> None:
        async with Hub.open(context.stack, HUB) as hub:
            for n, batch in enumerate(self.batches):
                if context.kills.count >= self.kills:
                    await context.charge_held.wait()  # The remaining events keep the worker busy during the outage.
                send = partial(send_batch, hub.producer, batch)
                if n in self.moments:
                    hold = partial(hold_commit, context.stack.cosmos, self.moments[n], send, CONTAINER)
                    await context.kills.join(f"{self.name}: {self.moments[n]} a commit", hold)
                else:
                    await send()
            await context.kills.finished.wait()
            await hub.until_caught_up()
            context.stock_recorded.set()

            fullest = max(await hub.partitions(), key=lambda partition: partition.events)
            first = int(self.replay_from * fullest.events)
            replayed = counted(fullest.events - first, "event")
            context.progress.say(f"Replaying {replayed} of partition {fullest.id} from an old checkpoint.")
            await hub.rewind(CONSUMER, fullest.id, first - 1)
            await hub.until_caught_up()

    def check(self, evidence: Evidence) -> Report:
        expected: Counter[Effect | ParkedEvent] = Counter()
        expected_levels = Levels()
        for movement in self.movements:
            expected.update([movement.effect(), Effect("marker", movement.sku, movement.id)])
            expected_levels.add(movement.sku, movement.quantity, 1)
        expected.update(ParkedEvent(event.outcome.value, event.body) for event in self.rejected)

        documents, others = split_by_owner(evidence.documents[CONTAINER], [CONSUMER], ("movement", "level"))
        written = Counter(_effect_of(document) for document in documents if document.kind != "level")
        parked = evidence.parked[CONSUMER]
        levels = Levels()
        for document in documents:
            if document.kind == "level":
                levels.add(document.partition, _quantity(document, "sum"), document.content.get("count", 0))
        lost, doubled = lost_and_doubled(expected, written + Counter(parked))
        lost += expected_levels.excess_over(levels)
        doubled += levels.excess_over(expected_levels)

        sums = levels.sums_as_text()
        expected_sums = expected_levels.sums_as_text()
        errors = [
            f"stock of {sku}: {sums.get(sku, 'nothing')} found, {expected_sums.get(sku, 'nothing')} expected"
            for sku in sorted(sums | expected_sums)
            if sums.get(sku) != expected_sums.get(sku)
        ]

        hub = evidence.hubs[HUB]
        processed = count_kinds(written)["marker"]
        reasons = Counter(event.reason for event in parked)
        requests = sum(request.operation in ("Batch", "Query", "Read") for request in evidence.requests[CONTAINER])
        requests_per_event = round(requests / hub.delivered, 4) if hub.delivered else 0.0
        # The broker counts the deliveries to all consumer groups together.
        only_reader = evidence.consumer_groups[HUB] == 1
        duplicates = hub.delivered - processed - len(parked) if only_reader else None
        rows = [
            Row("events sent", hub.sent, self.messages, key="sent"),
            Row("deliveries" if only_reader else "deliveries to all consumer groups", hub.delivered, key="delivered"),
            Row("processed", processed, len(self.movements), key="processed"),
            *([] if duplicates is None else [Row("duplicates absorbed, repeated reads included", duplicates)]),
            *rows_by_name("parked", reasons, Counter(event.outcome.value for event in self.rejected)),
            *rows_of_other_consumers(others),
            Row("stock levels with the right sum", len(sums.items() & expected_sums.items()), len(expected_sums)),
            Row("lost", lost, 0, key="lost"),
            Row("doubled", doubled, 0, key="doubled"),
            Row("store requests per event", requests_per_event, key="store_requests_per_event"),
        ]
        details = {
            "duplicates": duplicates,
            "parked": reasons,
            "levels": sums,
            "expected": expected_sums,
            "of_others": others,
        }
        summary = Summary(hub.sent, hub.sent - processed - len(parked), len(parked), lost, doubled)
        return Report("read from stream, database and storage", rows, summary, details, errors)


class Levels:
    """The sum and the number of each article's movements."""

    def __init__(self) -> None:
        self.sums: dict[str, Decimal] = {}
        self.counts: Counter[str] = Counter()

    def add(self, sku: str, quantity: Decimal, count: int) -> None:
        self.sums[sku] = self.sums.get(sku, 0) + quantity
        self.counts[sku] += count

    def excess_over(self, other: "Levels") -> int:
        """The movements that only these levels include. Different sums of equally many movements count as one."""
        same_count = [sku for sku in self.sums if self.counts[sku] == other.counts[sku]]
        different_sums = sum(self.sums[sku] != other.sums.get(sku, 0) for sku in same_count)
        return (self.counts - other.counts).total() + different_sums

    def sums_as_text(self) -> dict[str, str]:
        return {sku: format(total.normalize(), "f") for sku, total in sorted(self.sums.items())}


def _effect_of(document: Document) -> Effect:
    if document.kind == "movement":
        movement_id = str(document.content.get("movementId"))
        warehouse = str(document.content.get("warehouse"))
        return Movement(movement_id, document.partition, warehouse, _quantity(document, "quantity")).effect()
    return Effect(document.kind, document.partition, document.marker.get("messageId", ""))


def _quantity(document: Document, field: str) -> Decimal:
    """A value that is not a number counts as zero, so that it is reported as a mismatch."""
    try:
        return Decimal(str(document.content.get(field)))
    except InvalidOperation:
        return Decimal(0)


def _draw_movement(number: int, random: Random) -> Movement:
    """Quantities have up to three decimal places, which floats would not add up exactly."""
    digits = Decimal(random.choice((1, -1)) * random.randint(1, 99_999))
    quantity = digits.scaleb(-random.randint(0, 3))
    return Movement(f"m-{number}", random.choice(SKUS), random.choice(("north", "south")), quantity)


def _copy(movement: Movement) -> Event:
    event = movement.event()
    return replace(event, body=reformat(event.body), outcome=Outcome.ABSORBED)


def _reuse_id(movement: Movement) -> Event:
    altered = replace(movement, quantity=movement.quantity * 10)
    return replace(altered.event(), outcome=Outcome.FINGERPRINT_MISMATCH)


def _invalid_variants(movement: Movement) -> list[Event]:
    event = movement.event()
    content = movement.content()
    without_warehouse = {name: value for name, value in content.items() if name != "warehouse"}
    other_sku = next(sku for sku in SKUS if sku != movement.sku)
    return [
        replace(event, body=truncate(event.body), outcome=Outcome.MALFORMED),
        replace(event, body=encode(without_warehouse), outcome=Outcome.MALFORMED),
        replace(event, body=encode(content | {"quantity": "0"}), outcome=Outcome.MALFORMED),
        replace(event, body=encode(content | {"sku": other_sku}), outcome=Outcome.IDENTITY_MISMATCH),
        replace(event, id=f"{event.id}-again", outcome=Outcome.IDENTITY_MISMATCH),
        *(replace(event, id=unstable_id, outcome=Outcome.NO_STABLE_KEY) for unstable_id in (None, *UNSTABLE_IDS)),
        replace(event, partition_key=None, outcome=Outcome.NO_STABLE_KEY),
        replace(event, body=event.body.ljust(LARGEST_BODY + 1), outcome=Outcome.TOO_LARGE),
    ]


def _streams(
    movements: Iterable[Movement], repeats: Iterable[Event], invalid: Iterable[Event], random: Random
) -> Iterator[list[Event]]:
    """The events of each partition key. An event that repeats an id is at a random position after the original."""
    streams: defaultdict[str | None, list[tuple[float, Event]]] = defaultdict(list)
    positions: dict[str | None, int] = {}
    lengths: Counter[str | None] = Counter()
    for movement in movements:
        positions[movement.id] = lengths[movement.sku]
        streams[movement.sku].append((positions[movement.id], movement.event()))
        lengths[movement.sku] += 1
    for event in (*repeats, *invalid):
        position = random.uniform(positions.get(event.id, 0), lengths[event.partition_key])
        streams[event.partition_key].append((position, event))
    for stream in streams.values():
        yield [event for _, event in sorted(stream, key=itemgetter(0))]


def _batches(streams: Iterable[Sequence[Event]], random: Random) -> list[Sequence[Event]]:
    """Cut the streams into batches, and interleave those at random. Each stream keeps its order."""
    turns = []
    for stream in streams:
        batches = []
        start = 0
        while start < len(stream):
            end = start + random.randint(1, LARGEST_BATCH)
            batches.append(stream[start:end])
            start = end
        turns += [iter(batches)] * len(batches)
    random.shuffle(turns)
    return [next(remaining) for remaining in turns]
