"""Warns if one entity's versions seem to be divided among consumers, each of which counts them separately."""

from collections.abc import Iterable
from itertools import combinations

from ...idempotency import Versions
from ...idempotency.diagnostics.mistakes import warn_once
from ..declarations import ConsumerDeclaration
from .partitioning import partition_fields

_SEPARATE_COUNTERS = (
    "Consumers %r and %r each keep their own version counters, so an old message of one can overwrite a newer one of "
    "the other. If they write the same documents, store the version there and compare it in the handlers instead of "
    "passing versions=, or use latest_state=True."
)


def warn_of_separate_counters(consumers: Iterable[ConsumerDeclaration]) -> None:
    versioned = [(consumer, counters) for consumer in consumers if (counters := _counters_of(consumer))]

    for (first, first_counters), (second, second_counters) in combinations(versioned, 2):
        count_the_same = any(counter in second_counters for counter in first_counters)
        if count_the_same and _receive_different_messages(first, second):
            warn_once(_SEPARATE_COUNTERS, first.name, second.name)


def _counters_of(consumer: ConsumerDeclaration) -> list[object]:
    """Describe what each handler counts, in a form that is equal for handlers that seem to count the same entities."""
    counters: list[object] = []
    for handler in consumer.handlers:
        versions = handler.options.get("versions")
        entity = versions.entity if isinstance(versions, Versions) else None

        # A field named `id` says nothing about the kind of entity, unless it also selects the partition.
        if versions and (entity != "id" or "id" in partition_fields(handler)):
            counters.append((handler.container, handler.options.get("partition"), versions))
    return counters


def _receive_different_messages(first: ConsumerDeclaration, second: ConsumerDeclaration) -> bool:
    """Readers of one topic or hub each see every version, unless they take different types."""
    if first.source != second.source:
        return True
    return bool(first.subjects and second.subjects) and set(first.subjects).isdisjoint(second.subjects)
