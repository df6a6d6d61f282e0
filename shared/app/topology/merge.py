"""Combines topology.json with the queues, topics, event hubs and containers that the code declares."""

import hashlib
import re
from collections.abc import Iterable, Sequence
from typing import Any

from pydantic import ValidationError

from ...idempotency import DestinationKind
from ..errors import DeclarationError
from ..handles.handles import Container, Table
from .model import Topology
from .rules import NO_SUBJECT, NO_SUBJECT_RULE, RESERVED_RULE

_SECTIONS = {DestinationKind.QUEUE: "queues", DestinationKind.TOPIC: "topics", DestinationKind.EVENT_HUB: "eventHubs"}
_START_OVER = " If the app has never been deployed, delete topology.json and run `idempotent-consumers topology`."


class TopologyMerge:
    """Adds the resources that are declared in code to the content of topology.json, so both are validated together.

    Each method raises `DeclarationError` if a declaration contradicts the file.
    """

    def __init__(self, configured: Topology, database: str | None) -> None:
        self._content = configured.to_json()
        self.added: list[str] = []
        # The file cannot be written anew if only it names the database.
        self._start_over = _START_OVER if database or not configured.database else ""
        _set(self._content, "database", database, "the app")

    def container(self, declared: Container, indexed: Iterable[str]) -> None:
        kind = "table" if isinstance(declared, Table) else "container"
        label = f"{kind} {declared.name!r}"
        container = self._entry(self._content, f"{kind}s", declared.name, label)
        _set(container, "partitionKeyPath", declared.partition_key, label, self._start_over)
        for path in indexed:
            self._include(container, "indexedPaths", path, f"index path {path} of {label}")

    def entity(self, kind: DestinationKind, name: str, sessions: bool | None = None) -> dict[str, Any]:
        entity = self._entry(self._content, _SECTIONS[kind], name, f"{kind} {name!r}")
        if kind is DestinationKind.QUEUE:
            _set(entity, "requiresSession", sessions, f"queue {name!r}")
        return entity

    def queue_for_shared_ids(self, name: str) -> None:
        """Add a queue without duplicate detection, which would drop a different message that repeats an id.

        A queue that the file lists keeps its setting, because Azure cannot change it later.
        """
        self.entity(DestinationKind.QUEUE, name).setdefault("duplicateDetectionHistoryTimeWindow", None)

    def subscription(self, topic: str, name: str, sessions: bool | None, subject: str | Sequence[str] | None) -> None:
        label = f"subscription {name!r} of topic {topic!r}"
        subscription = self._entry(self.entity(DestinationKind.TOPIC, topic), "subscriptions", name, label)
        _set(subscription, "requiresSession", sessions, label)
        is_new = "rules" not in subscription
        rules = subscription.setdefault("rules", {})
        subjects = [subject] if isinstance(subject, str) else subject or ()
        for_all = (RESERVED_RULE, {"sqlExpression": "1=1"})
        filters = [rule for key, rule in rules.items() if (key, rule) != for_all and rule != NO_SUBJECT]
        if not (filters or subjects):  # Alone, the rule drops every other message.
            rules.pop(NO_SUBJECT_RULE, None)
        if any(rule != _rule(rule.get("correlationFilter", {}).get("label")) for rule in filters):
            return  # These rules are the user's own. `routing_problems` judges them when all handlers are declared.

        if subjects and for_all in rules.items():
            del rules[RESERVED_RULE]
        for each in subjects:
            if _rule(each) not in rules.values():
                if not is_new:
                    self.added.append(f"the rule for {each!r} of {label}" if rules else f"the rule of {label}")
                rules[rule_name(each)] = _rule(each)

        # Provisioning comes before the deployment, and releases up to 0.16.0 reject what the rule lets in.
        could_block_a_session = subscription.get("requiresSession") and not is_new
        if subjects and not filters and not could_block_a_session:  # Only with the first rules, so it can be deleted.
            rules[NO_SUBJECT_RULE] = NO_SUBJECT

    def consumer_group(self, hub: str, name: str) -> None:
        label = f"consumer group {name!r} of event hub {hub!r}"
        self._include(self.entity(DestinationKind.EVENT_HUB, hub), "consumerGroups", name, label)

    def result(self) -> Topology:
        try:
            return Topology.from_json(self._content)
        except ValidationError as error:
            raise DeclarationError(describe_faults(error)) from None

    def _entry(self, parent: dict[str, Any], section: str, name: str, label: str) -> dict[str, Any]:
        entries: dict[str, dict[str, Any]] = parent.setdefault(section, {})
        if name not in entries:
            self.added.append(label)
        return entries.setdefault(name, {})

    def _include(self, parent: dict[str, Any], section: str, value: str, label: str) -> None:
        if value not in parent.setdefault(section, []):
            parent[section].append(value)
            self.added.append(label)


def describe_faults(error: ValidationError) -> str:
    """Return an error message that lists each invalid setting with its JSON path in topology.json."""
    faults = []
    for each in error.errors():
        path = ".".join(str(step) for step in each["loc"] if step != "[key]") or "topology"
        unknown = each["type"] == "unexpected_keyword_argument"
        faults.append(f"{path}: {'Unknown setting' if unknown else each['msg'].rstrip('.')}.")
    return " ".join(faults)


def _rule(subject: str | None) -> dict[str, Any]:
    return {"correlationFilter": {"label": subject}}


def rule_name(subject: str) -> str:
    """A rule's name has at most 50 characters and ignores case, so a digest keeps it unique."""
    readable = re.sub(r"[^A-Za-z0-9]+", "-", subject)[:40].strip("-")
    return f"{readable}-{hashlib.sha256(subject.encode(errors='replace')).hexdigest()[:8]}".lstrip("-")


def _set(entry: dict[str, Any], setting: str, declared: object, label: str, remedy: str = "") -> None:
    if declared is not None and entry.setdefault(setting, declared) != declared:
        raise DeclarationError(
            f"The code declares {setting} {declared!r} for {label}, but the topology has {entry[setting]!r}. "
            f"Change the declaration or topology.json so that they agree.{remedy}"
        )
