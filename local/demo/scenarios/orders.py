"""Orders and customers on Service Bus queues, with copies inside and outside the duplicate detection window."""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from operator import itemgetter
from random import Random
from typing import NamedTuple

from ..context import Context
from ..database import Document, Effect, count_kinds, split_by_owner
from ..evidence import Evidence
from ..kills import hold_commit, moment_of
from ..messages import UNSTABLE_IDS, Customer, Message, Order, Outcome, encode, reformat, truncate
from ..parameters import Parameters
from ..progress import counted
from ..report import Report, Row, Summary, lost_and_doubled, rows_by_name, rows_of_other_consumers
from ..scenario import Scenario

type Entity = Order | Customer

QUEUES = ("orders", "customers")
"""The consumer of each writes to the container of the same name."""
CONSUMERS = ("place_order", "register_customer")
KINDS = ("order", "order-line", "customer")
HTTP_PREFIX = "web-"
"""The app gives an id with this prefix to each order that it receives over HTTP."""

FIRST_ORDER = 1001
FIRST_RESERVED_ORDER = 1_000_001
ORDERS_FOR_PAYMENTS = 4
REUSED_IDS = 4
WAVE_SIZE = 16
"""New messages around a kill: as many as the host runs at once. With a backlog, held requests would time out."""


class Wave(NamedTuple):
    messages: list[Message]
    held: Entity
    """If the wave ends in a kill, the worker dies at this entity's commit."""


class Orders(Scenario):
    name = "Orders (Service Bus queues)"
    ledger_key = None

    def __init__(self, parameters: Parameters) -> None:
        random = parameters.random()
        customer_count = max(1, parameters.orders // 10)
        self.customers = [Customer(f"C-{n}", f"c{n}@example.com") for n in range(1, customer_count + 1)]
        orders = [Order.draw(FIRST_ORDER + n, random, customer_count) for n in range(parameters.orders)]
        entities: list[Entity] = [*orders, *self.customers]
        random.shuffle(entities)

        copies = round(parameters.duplicates * len(entities))
        copied_soon = random.sample(entities, copies - copies // 2)
        copied_late = random.sample(entities, copies // 2)
        self.late = _late_messages(entities, copied_late, random)
        self.waves = _waves(entities, set(copied_soon), parameters.crashes, random)

        # Two other scenarios place these orders. They use the same queue, so they are counted here.
        reserved = [Order.draw(FIRST_RESERVED_ORDER + n, random) for n in range(max(10, parameters.orders // 10))]
        self.for_payments = reserved[:ORDERS_FOR_PAYMENTS]
        self.for_outbox = reserved[ORDERS_FOR_PAYMENTS:]
        self.orders = orders + reserved

        messages = [message for wave in self.waves for message in wave.messages] + self.late
        self.outcomes = Counter(message.outcome for message in messages)
        self.outcomes[Outcome.PROCESSED] += len(reserved)
        self.rejections = Counter(message.outcome.value for message in messages if message.outcome.is_rejection)
        self.kills = parameters.crashes
        self.messages = len(messages)
        self.description = (
            f"{len(entities)} orders and customers, {len(copied_soon)} immediate and {len(copied_late)} late copies;\n"
            f"{counted(self.rejections.total(), 'message')} to reject; {counted(self.kills, 'crash', 'es')}."
        )

    async def run(self, context: Context) -> None:
        *killed_waves, last_wave = self.waves
        for kill, (messages, held) in enumerate(killed_waves):
            moment = moment_of(kill)
            send = partial(context.bus.send, *messages)
            hold = partial(hold_commit, context.stack.cosmos, moment, send, held.message().queue, held.id)
            await context.kills.join(f"{self.name}: {moment} a commit", hold)
        await context.bus.recovered.wait()
        await context.bus.send(*last_wave.messages)
        await context.bus.until_empty(*QUEUES)
        context.orders_placed.set()

        # The window may be as long as the messages' time to live, so none may be waiting when the clock passes it.
        await context.http_orders_placed.wait()
        await context.until_drained()
        await context.bus.pass_detection_window()
        context.progress.say("Sending copies after the broker's duplicate detection window has passed.")
        await context.bus.send(*self.late)

    def check(self, evidence: Evidence) -> Report:
        expected: Counter[Effect] = Counter()
        entities: list[Entity] = [*self.orders, *self.customers]
        for entity in entities:
            expected.update([*entity.effects(), Effect("marker", entity.id, entity.message().id)])
        candidates = [
            document
            for document in evidence.documents["orders"] + evidence.documents["customers"]
            if document.kind != "outbox" and not document.partition.startswith(HTTP_PREFIX)
        ]
        documents, others = split_by_owner(candidates, CONSUMERS, KINDS)
        found = Counter(effect for document in documents for effect in effects_of(document))
        lost, doubled = lost_and_doubled(expected, found)
        found_kinds = count_kinds(found)
        expected_kinds = count_kinds(expected)

        queues = [evidence.queues[name] for name in QUEUES]
        sent = sum(queue.sent for queue in queues)
        dropped = sum(queue.dropped_as_duplicate for queue in queues)
        absorbed = sum(queue.completed for queue in queues) - found_kinds["marker"]
        rejected = evidence.dead_letter_reasons
        round_trips = _round_trips(documents, evidence)
        # In a slow run or with a short window, an immediate copy can arrive too late for the broker to drop it.
        expected_drops = min(dropped, self.outcomes[Outcome.DROPPED])
        copies = self.outcomes[Outcome.DROPPED] + self.outcomes[Outcome.ABSORBED]
        rows = [
            Row("messages sent", sent, self.outcomes.total(), key="sent"),
            Row("dropped by the broker", dropped, expected_drops, key="dropped_by_broker"),
            Row("deliveries", sum(queue.deliveries for queue in queues), key="deliveries"),
            Row("processed", found_kinds["marker"], len(entities), key="processed"),
            Row("duplicates absorbed", absorbed, copies - expected_drops, key="duplicates"),
            *rows_by_name("dead-lettered", rejected, self.rejections),
            *rows_by_name("documents", found_kinds, expected_kinds),
            *rows_of_other_consumers(others),
            Row("lost", lost, 0, key="lost"),
            Row("doubled", doubled, 0, key="doubled"),
            Row("store round trips per new message", round_trips, key="store_round_trips_per_new_message"),
        ]
        details = {
            "distinct": len(entities),
            "dead_lettered": rejected,
            "documents": found_kinds,
            "expected": expected_kinds,
            "of_others": others,
        }
        notes = [f"New orders and customers cost {round_trips:.2f} store requests each, retries included."]
        summary = Summary(sent, dropped + absorbed, rejected.total(), lost, doubled)
        return Report("read from the broker and the database", rows, summary, details, notes=notes)


def effects_of(document: Document) -> Iterator[Effect]:
    """An entity that carries its own marker has two effects."""
    content = document.content
    match document.kind:
        case "order":
            yield Effect("order", document.partition, str(content.get("customerId")))
        case "order-line":
            yield Effect("order-line", document.partition, f"{content.get('quantity')} {content.get('sku')}")
        case "customer":
            yield Effect("customer", document.partition, str(content.get("email")))
        case unexpected if unexpected != "marker":
            yield Effect(unexpected, document.partition)
    if document.marker:
        yield Effect("marker", document.partition, document.marker["messageId"])


def _round_trips(documents: Sequence[Document], evidence: Evidence) -> float:
    """The mean number of database requests, up to the commit, of the messages that needed only one delivery."""
    first_deliveries = {
        (each.container, each.partition) for each in documents if each.marker.get("deliveryAttempt") == 1
    }
    uncommitted = set(first_deliveries)
    requests = 0
    for request in evidence.requests["orders"] + evidence.requests["customers"]:
        partition = (request.container, *request.partition_key)
        if partition in uncommitted:
            requests += 1
            if request.operation == "Batch" and request.status == 200:
                uncommitted.discard(partition)
    return requests / len(first_deliveries) if first_deliveries else 0.0


def _late_messages(entities: Sequence[Entity], copied: Sequence[Entity], random: Random) -> list[Message]:
    """Copies in different bytes, and a few ids that are reused for different content."""
    messages = []
    for entity in copied:
        original = entity.message()
        messages.append(replace(original, body=reformat(original.body), outcome=Outcome.ABSORBED))
    # An id is either copied or reused, because the broker would drop the second of the two.
    taken = set(copied)
    reusable = [entity for entity in entities if entity not in taken]
    for entity in random.sample(reusable, min(REUSED_IDS, len(reusable))):
        messages.append(replace(entity.altered().message(), outcome=Outcome.FINGERPRINT_MISMATCH))
    random.shuffle(messages)
    return messages


def _waves(entities: Sequence[Entity], copied: set[Entity], kills: int, random: Random) -> list[Wave]:
    """A small wave for each kill, and a last one with all other entities."""
    count = kills + 1
    size = min(WAVE_SIZE, len(entities) // count)
    invalid = _invalid_messages(FIRST_ORDER + len(entities), random)
    waves = []
    for n in range(count):
        end = (n + 1) * size if n < kills else None
        originals = entities[n * size : end]
        messages = [entity.message() for entity in originals] + invalid[n::count]
        random.shuffle(messages)
        copies = [replace(entity.message(), outcome=Outcome.DROPPED) for entity in originals if entity in copied]
        waves.append(Wave(_insert_copies(messages, copies, random), random.choice(originals)))
    return waves


def _insert_copies(messages: Sequence[Message], copies: Sequence[Message], random: Random) -> list[Message]:
    """Put each copy at a random position after its original."""
    positions = {message.id: position for position, message in enumerate(messages)}
    positioned: list[tuple[float, Message]] = list(enumerate(messages))
    positioned += [(random.uniform(positions[copy.id], len(messages)), copy) for copy in copies]
    return [message for _, message in sorted(positioned, key=itemgetter(0))]


def _invalid_messages(first_unused_number: int, random: Random) -> list[Message]:
    orders = [Order.draw(first_unused_number + n, random) for n in range(4 + len(UNSTABLE_IDS))]
    truncated, unpriced, mislabelled, other, *unidentified = orders
    messages = [
        replace(truncated.message(), body=truncate(truncated.message().body), outcome=Outcome.MALFORMED),
        unpriced.message_without_price(),
        Message("customers", "C-without-email", encode({"customerId": "C-without-email"}), Outcome.MALFORMED),
        replace(mislabelled.message(), body=other.message().body, outcome=Outcome.IDENTITY_MISMATCH),
    ]
    for order, unstable_id in zip(unidentified, UNSTABLE_IDS, strict=True):
        messages.append(replace(order.message(), id=unstable_id, outcome=Outcome.NO_STABLE_KEY))
    return messages
