"""Collects the settings that decide whether a queue or subscription consumer can release a failing message."""

import re
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from ...host_rules.host_json import read_host_settings
from ...idempotency.retries.policy import QueueLimits
from ..declarations.declarations import ConsumerDeclaration, Trigger
from ..topology.model import Queue, Subscription, Topology


def queue_limits(
    declaration: ConsumerDeclaration, topology: Topology, environment: Mapping[str, str], folder: Path | None = None
) -> QueueLimits | None:
    """Return the limits of a queue or subscription without sessions, and None for any other trigger.

    This reads host.json, so call it once and not for each message. It never raises: if the host's settings cannot be
    read, `prefetch_count` is None, and no message is released.
    """
    entity = entity_of(declaration, topology)
    if entity is None or entity.requires_session:
        return None

    unknown = QueueLimits(max_deliveries=entity.max_delivery_count, lock=entity.lock_duration, prefetch_count=None)
    host = read_host_settings(environment, folder)
    if host is None:
        return unknown

    try:
        prefetch_count = _count(host.get("extensions:servicebus:prefetchcount", "0"), minimum=0)
        return replace(unknown, prefetch_count=prefetch_count, slots=_slots(host, environment))
    except ValueError:
        return unknown


def session_limits(
    declaration: ConsumerDeclaration, topology: Topology, environment: Mapping[str, str]
) -> QueueLimits | None:
    """Return the limits of an entity with sessions, or None if it is unknown how many the host runs at once."""
    entity = entity_of(declaration, topology)
    if entity is None or not entity.requires_session:
        return None

    host = read_host_settings(environment)
    try:
        if host is None or _is_dynamic(host):
            return None
        slots = _share_of_process(host.get("extensions:servicebus:maxconcurrentsessions", "8"), environment)
    except ValueError:
        return None

    return QueueLimits(
        max_deliveries=entity.max_delivery_count, lock=entity.lock_duration, slots=slots, has_sessions=True
    )


def entity_of(declaration: ConsumerDeclaration, topology: Topology) -> Queue | Subscription | None:
    if declaration.trigger is Trigger.QUEUE:
        return topology.queues.get(declaration.source)
    if declaration.trigger is Trigger.SUBSCRIPTION:
        topic = topology.topics.get(declaration.source)
        if topic:
            return topic.subscriptions.get(declaration.group)
    return None


def _slots(host: Mapping[str, str], environment: Mapping[str, str]) -> int:
    if _is_dynamic(host):
        return 1  # Dynamic concurrency ignores maxConcurrentCalls, and starts with one slot.
    return _share_of_process(host.get("extensions:servicebus:maxconcurrentcalls", "16"), environment)


def _is_dynamic(host: Mapping[str, str]) -> bool:
    dynamic = host.get("concurrency:dynamicconcurrencyenabled", "false").strip().lower()
    if dynamic not in ("true", "false"):
        raise ValueError(f"{dynamic!r} is neither true nor false.")
    return dynamic == "true"


def _share_of_process(setting: str, environment: Mapping[str, str]) -> int:
    slots = _count(setting, minimum=1)
    processes = _count(environment.get("FUNCTIONS_WORKER_PROCESS_COUNT") or "1", minimum=1)
    return max(1, slots // processes)


def _count(text: str, minimum: int) -> int:
    if not re.fullmatch(r"\s*\+?[0-9]{1,9}\s*", text) or int(text) < minimum:
        raise ValueError(f"{text!r} is not a whole number of at least {minimum}.")
    return int(text)
