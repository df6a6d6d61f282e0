"""Warns about settings in topology.json that make Service Bus drop messages before the app sees them."""

import json
from collections.abc import Collection, Iterator

from ...app.checks.guarantees import shared_ids
from ...app.declarations.declarations import ConsumerDeclaration, Declarations
from ...app.key_changes.changes import KeyComparison
from ...app.key_changes.records import TYPES, TYPES_FROM, KeyRecord
from ...app.topology.merge import rule_name
from ...app.topology.model import Subscription
from ...app.topology.rules import TO_RECEIVE_ALL
from ...app.wiring.routing import subscription_of


def drop_warnings(declarations: Declarations, keys: KeyComparison, moved: Collection[str]) -> Iterator[str]:
    """`moved` names the consumers that get a new source, which does not change their key records."""
    consumers = declarations.consumers
    changed = [
        consumer
        for name, consumer in consumers.items()
        if name in moved or keys.recorded.get(name, {}) != keys.current.get(name)
    ]
    yield from (f"{each.subject}. {each.detail}" for each in shared_ids(declarations.topology, *changed))

    for name, consumer in consumers.items():
        recorded = keys.recorded.get(name, {})
        subscription = subscription_of(consumer, declarations.topology)
        if subscription and (labels := _outdated_labels(consumer, subscription, recorded)):
            yield (
                f"The rules of subscription {consumer.source}/{consumer.group} deliver only the Service Bus subjects "
                f"{labels}, but the code does not ask for such rules. To keep them, list those subjects in subject=, "
                f"without subject_from=. Otherwise deploy this code first. {TO_RECEIVE_ALL}"
            )


def _outdated_labels(consumer: ConsumerDeclaration, subscription: Subscription, recorded: KeyRecord) -> list[str]:
    """Return the subjects of the label rules, if those hold back messages that the handlers would take."""
    labels = list(subscription.subjects)
    if not subscription.rules and TYPES_FROM not in recorded:  # Rules that left the file are still in Azure.
        labels = json.loads(recorded.get(TYPES, "[]"))
    if not consumer.subjects:
        return labels
    if consumer.options.subject_from is None:
        return []
    # Rules for other labels than the handlers' types are the user's own, unless `topology` has named them.
    were_generated = not subscription.rules or any(rule_name(each) in subscription.rules for each in labels)
    return labels if were_generated or set(labels) & set(consumer.subjects) else []
