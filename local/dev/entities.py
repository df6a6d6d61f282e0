"""The queues, topics and event hubs that an app's plain functions name. They exist locally without a topology entry."""

import copy
import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from ..host.app_settings import AppSettings
from ..host.errors import HostError
from ..host.storage_queues import is_queue_name
from .plan import Plan

STORAGE_QUEUE = "storage queue"
_SERVICES = {STORAGE_QUEUE: "storage", "queue": "service_bus", "topic": "service_bus", "event hub": "event_hubs"}
_DEFAULT_CONNECTIONS = {"storage": "AzureWebJobsStorage", "service_bus": "AzureWebJobsServiceBus"}
_NAME_PROPERTIES = {
    "queue": {"queueName": STORAGE_QUEUE},
    "serviceBus": {"queueName": "queue", "topicName": "topic"},
    "eventHub": {"eventHubName": "event hub"},
}
"""For each type of binding, without the suffix `Trigger`: the properties that can name its entity, and their kinds."""
_DEAD_LETTERS = re.compile(r"/\$DeadLetterQueue", re.IGNORECASE)
_NEW_HUB = {"partitionCount": 4, "messageRetention": "P1D"}


@dataclass(frozen=True, slots=True)
class Entity:
    """One binding's entity. `send` reads these fields from the settings file that `dev` publishes."""

    function: str
    is_trigger: bool
    kind: str
    name: str
    group: str
    """The subscription or consumer group, if any."""
    sessions: bool
    connection: str
    """The name of the setting."""

    @property
    def service(self) -> str:
        return _SERVICES[self.kind]


def entities_of(plan: Plan, settings: AppSettings) -> list[Entity]:
    """List the triggers' entities first. A binding whose name is missing or invalid has none; the host reports it."""
    found: list[Entity] = []
    for function, bindings in plan.functions.items():
        for binding in bindings:
            with suppress(HostError):
                found += _entities(function, binding, settings)
    return sorted(found, key=lambda each: (not each.is_trigger, each.kind == "queue"))


def _entities(function: str, binding: Mapping[str, Any], settings: AppSettings) -> Iterator[Entity]:
    for member, kind in _NAME_PROPERTIES.get(binding["type"].removesuffix("Trigger"), {}).items():
        name = settings.resolve(binding.get(member) or "")
        name = name.lower() if kind == STORAGE_QUEUE else name
        if not name or "{" in name or (kind == STORAGE_QUEUE and not is_queue_name(name)):
            continue
        group = settings.resolve(binding.get("subscriptionName") or binding.get("consumerGroup") or "")
        connection = binding.get("connection") or _DEFAULT_CONNECTIONS.get(_SERVICES[kind], "AzureWebJobs")
        # A function that reads dead letters needs their entity, but is not triggered by a message that is sent to it.
        is_trigger = binding["type"].endswith("Trigger") and not _DEAD_LETTERS.search(name + group)
        name, group = _DEAD_LETTERS.sub("", name), _DEAD_LETTERS.sub("", group)
        yield Entity(function, is_trigger, kind, name, group, bool(binding.get("isSessionsEnabled")), connection)


def extended(topology: Mapping[str, Any], entities: Iterable[Entity]) -> dict[str, Any]:
    """Add what the topology lacks, with Azure's defaults, which include no duplicate detection."""
    result = copy.deepcopy(dict(topology))
    queues, topics, hubs = (result.setdefault(kind, {}) for kind in ("queues", "topics", "eventHubs"))
    for each in entities:
        receiving = {"requiresSession": each.sessions}
        if each.kind == "event hub":
            hub = _entry(hubs, each.name, dict(_NEW_HUB))
            hub["consumerGroups"] = [*hub.get("consumerGroups", ()), *filter(None, [each.group])]
        elif each.kind == "topic":
            topic = _entry(topics, each.name, {})
            if each.group:
                _entry(topic.setdefault("subscriptions", {}), each.group, receiving)
        elif each.kind == "queue" and each.name.lower() not in map(str.lower, topics):  # an output may name a topic so
            _entry(queues, each.name, receiving)
    return result


def _entry(by_name: dict[str, Any], name: str, default: dict[str, Any]) -> Any:
    """Like `setdefault`, but the brokers ignore the case of names."""
    return by_name.setdefault(next((each for each in by_name if each.lower() == name.lower()), name), default)
