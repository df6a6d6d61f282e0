"""Foresees that Service Bus or the app may drop a copy, by which time its original has been removed.

Only rules that select by subject are evaluated, and no version counter is read.
"""

import re
from dataclasses import asdict
from typing import Any

from ....app import Declared
from ....app.topology.model import Rule, Subscription, Topology
from ....idempotency import Delivery
from ....transports.service_bus import SubscriptionConsumer
from ...environment.services import Services, is_missing_entity
from ...errors import Gaps, InvalidRequest
from ...risks import Risk, RiskKind
from ..identification import as_broker_message, entity_of, versions_of
from ..sources.dead_letters import DeadLetters
from .prediction import Advice, Prediction
from .redelivery import Copy

KEPT = "The audit trail keeps the original."


def risk_from_rules(topology: Topology, declared: Declared, copy: Copy) -> str:
    """Name the values that the subscription's rules read, and that differ in the copy."""
    subscription = _subscription_of(topology, declared)
    if not (subscription and subscription.rules):
        return ""
    if subscription.selected_subjects:
        is_selected = as_broker_message(copy.delivery).subject in subscription.selected_subjects
        return (
            "" if is_selected else f"No rule of the subscription selects its subject, so Service Bus drops it. {KEPT}"
        )

    before = _editable_values(copy.original.delivery)
    after = _editable_values(copy.delivery)
    edited = [name for name in before | after if before.get(name) != after.get(name)]

    filters = " ".join(map(_filter_of, subscription.rules.values()))
    changed = ["sys.MessageId", *edited]
    read = [name for name in changed if re.search(rf"(?<!\w){re.escape(name)}(?!\w)", filters, re.IGNORECASE)]
    if not read:
        return ""
    names = ", ".join(read)
    return f"The copy differs in {names}, which the subscription's rules read, so Service Bus may drop it. {KEPT}"


class VersionsNote:
    """Notes that the copies for one consumer may be dropped as stale, if their handlers have `versions=`.

    This is no risk, because the app has asked for stale messages to be dropped. It is left out if the app reads any
    of the copies differently from its original, because the note could then be untrue.
    """

    def __init__(self, declared: Declared) -> None:
        self._declared = declared
        self._strictness: set[bool] = set()
        """For the copies with versions, whether those are strict."""
        self._is_reliable = True

    def consider(self, copy: Copy, prediction: Prediction) -> None:
        if prediction.advice is Advice.SEND:
            self._is_reliable &= not prediction.is_read_differently
            if versions := versions_of(self._declared, copy.delivery):
                self._strictness.add(bool(versions.strict))

    def report(self, gaps: Gaps) -> None:
        if self._strictness and self._is_reliable:
            note = f"{self._declared.consumer.name} drops a copy as stale if it has already applied a newer version."
            if any(self._strictness):
                note += " It rejects a strict version that differs from the applied one, or is too old to compare."
            gaps.note(note)


async def check_successor(services: Services, successor: Declared, gaps: Gaps) -> list[Risk]:
    """Say where the copies go, which the name of a renamed consumer hides. Return the risks of all copies.

    Raises `InvalidRequest` if the successor's subscription does not exist, because its topic would accept the copies.
    """
    risks = []
    if isinstance(successor, SubscriptionConsumer):
        risks = await _require_subscription(services, successor)
        gaps.note("Service Bus drops a copy that the successor's rules do not select.")

    entity = entity_of(successor)
    if entity:
        gaps.note(f"Copies go to {entity}. They wait there if the deployed app does not read it yet.")
    return risks


async def _require_subscription(services: Services, successor: SubscriptionConsumer[Any]) -> list[Risk]:
    path = f"{successor.topic}/{successor.subscription}"
    try:
        await DeadLetters(services).probe(successor.consumer.name)
    except InvalidRequest as error:
        if is_missing_entity(error):
            problem = f"Nothing was changed, because the subscription {path} was not found. Provision it first."
            raise InvalidRequest(f"{problem} {error}") from error
        text = f"Service Bus drops the copy unless {path} exists, which could not be checked. {error}"
        return [Risk(RiskKind.DROPPED_COPY, text)]
    return []


def _subscription_of(topology: Topology, declared: Declared) -> Subscription | None:
    if not isinstance(declared, SubscriptionConsumer):
        return None
    topic = topology.topics.get(declared.topic)
    return topic.subscriptions.get(declared.subscription) if topic else None


def _editable_values(message: Delivery) -> dict[str, object]:
    """The keys are the names that a SQL filter uses."""
    return {
        "sys.Label": message.subject,
        "sys.ContentType": message.content_type,
        "sys.SessionId": message.session_id,
        "sys.PartitionKey": message.partition_key,
        **message.properties,
    }


def _filter_of(rule: Rule) -> str:
    """Return the rule's SQL or, for a correlation filter, the names that it reads."""
    if rule.correlation_filter is None:
        return rule.sql_expression or ""
    fields = asdict(rule.correlation_filter)
    properties = fields.pop("properties") or {}
    system = [f"sys.{name.replace('_', '')}" for name, value in fields.items() if value]
    return " ".join([*system, *properties])
