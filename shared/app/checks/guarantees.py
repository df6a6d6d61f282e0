"""Describes how the settings of an app's consumers, queues, topics and containers weaken the library's guarantees."""

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

from ...idempotency import DestinationKind, EntityAsMarker, IdempotentConsumer, InboxMarker
from ..declarations.declarations import ConsumerDeclaration, Declarations, Trigger
from ..topology.model import Topology
from ..wiring.runtime import Runtime


@dataclass(frozen=True, slots=True)
class Weakness:
    """A finding of `doctor`. It stops no app, because the owner may be unable to change the resource."""

    subject: str
    detail: str


def expiring_entity_markers(runtime: Runtime) -> Iterator[str]:
    """Describe each consumer with `entity_id=` whose container deletes documents while their markers are needed."""
    for name, declaration in runtime.declarations.consumers.items():
        placement = runtime.consumers[name].consumer.placement
        kept = placement.retention if isinstance(placement, EntityAsMarker) else None
        default_ttl = _default_ttl(runtime.topology, declaration)
        if kept and default_ttl and default_ttl < kept.seconds:
            yield (
                f"The documents of container {declaration.container.name} expire after {default_ttl} s. With "
                f"entity_id=, {name} keeps its markers in them and needs those for {kept.seconds} s. A copy that "
                "arrives after its document has expired is processed again. Remove entity_id=, so that each marker "
                "has its own time to live."
            )


def weaknesses(runtime: Runtime) -> Iterator[Weakness]:
    declarations = runtime.declarations
    yield from _without_detection(declarations)
    for name, declared in runtime.consumers.items():
        if declaration := declarations.consumers.get(name):
            yield from _early_expiry(declarations.topology, declaration, declared.consumer)
    yield from shared_ids(declarations.topology, *declarations.consumers.values())


def shared_ids(topology: Topology, *consumers: ConsumerDeclaration) -> Iterator[Weakness]:
    """Describe, in one note, the consumers that accept different messages with one id that Service Bus would drop."""
    subjects = []
    kinds = set()
    for consumer in consumers:
        kind = _entity_with_detection(topology, consumer)
        if kind and consumer.accepts_shared_ids:
            option = "identity" if consumer.options.identity else "latest_state"
            kinds.add(kind)
            subjects.append(
                f"consumer {consumer.name} has {option}=, but {kind} {consumer.source} has duplicate detection"
            )
    if not subjects:
        return

    entity = " or ".join(sorted(kinds))
    detail = (
        "Service Bus compares only message ids, so it silently drops a different message that repeats a recent id. "
        "No change is needed if each message has its own id, as work.publish gives it by default. If the producer "
        f"must share ids, set duplicateDetectionHistoryTimeWindow to null in topology.json before the {entity} is "
        f"created. An existing {entity} cannot be changed: use a new name with renamed_from=, and deploy that when no "
        "message waits in the old one or in the outbox."
    )
    if DestinationKind.TOPIC in kinds:
        detail += " Without detection, every subscriber must recognise copies itself, also those from an outbox."
    yield Weakness("; ".join(subjects), detail)


def _entity_with_detection(topology: Topology, consumer: ConsumerDeclaration) -> DestinationKind | None:
    """Return whether the consumer reads a queue or a topic, or None if its source has no duplicate detection."""
    if consumer.trigger is Trigger.QUEUE and topology.queue(consumer.source).duplicate_detection_history_time_window:
        return DestinationKind.QUEUE
    is_subscription = consumer.trigger is Trigger.SUBSCRIPTION
    if is_subscription and topology.topic(consumer.source).duplicate_detection_history_time_window:
        return DestinationKind.TOPIC
    return None


def _without_detection(declarations: Declarations) -> Iterator[Weakness]:
    topology, consumers = declarations.topology, declarations.consumers.values()
    published = {(to.kind, to.name) for each in consumers for to in each.publishes}
    for kind, trigger, entities in (
        (DestinationKind.QUEUE, Trigger.QUEUE, topology.queues),
        (DestinationKind.TOPIC, Trigger.SUBSCRIPTION, topology.topics),
    ):
        consumed = {each.source for each in consumers if each.trigger is trigger}
        with_shared_ids = {each.source for each in consumers if each.trigger is trigger and each.accepts_shared_ids}
        for name, entity in entities.items():
            if entity.duplicate_detection_history_time_window:
                continue
            subject = f"{kind} {name} has no duplicate detection"
            if (kind, name) in published and (kind is DestinationKind.TOPIC or name not in consumed):
                detail = (
                    "The outbox sends a message again if it cannot record that it was sent, and the broker then "
                    "delivers both copies. They have the same message id, so each receiver must deduplicate by it."
                )
                yield Weakness(subject, detail)
            if name in consumed and name not in with_shared_ids:
                detail = (
                    "Repeating an interrupted resubmission delivers two copies. The marker stops the second, but if "
                    "the message is rejected again, it is dead-lettered twice."
                )
                yield Weakness(subject, detail)


def _early_expiry(
    topology: Topology, declaration: ConsumerDeclaration, consumer: IdempotentConsumer[Any]
) -> Iterator[Weakness]:
    default_ttl = _default_ttl(topology, declaration)
    expiring = f"documents of container {declaration.container.name} expire after {default_ttl} s"
    if default_ttl and consumer.latest_state:
        detail = f"An expired document forgets its version, so {declaration.name} then stores even an older event."
        yield Weakness(expiring, detail)

    placement = consumer.placement
    if not (isinstance(placement, InboxMarker | EntityAsMarker) and (kept := placement.retention)):
        return
    if kept.duration < _message_time_to_live(topology, declaration):
        detail = (
            f"The markers of {declaration.name} last {kept.duration.days} days, so a copy that is delivered later, "
            "for example from a backlog, is processed again. Choose that period with retention=."
        )
        yield Weakness(f"messages in {declaration.source} have an unlimited time to live", detail)


def _default_ttl(topology: Topology, declaration: ConsumerDeclaration) -> int | None:
    container = topology.containers.get(declaration.container.name)
    return container.default_ttl if container else None


def _message_time_to_live(topology: Topology, declaration: ConsumerDeclaration) -> timedelta:
    """Return how long Service Bus keeps a message for this consumer. It is zero for other triggers."""
    if declaration.trigger is Trigger.QUEUE:
        return topology.queue(declaration.source).default_message_time_to_live
    if declaration.trigger is Trigger.SUBSCRIPTION:
        return topology.topic(declaration.source).time_to_live(declaration.group)
    return timedelta()
