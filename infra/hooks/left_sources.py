"""Keeps the app from leaving a queue or subscription while messages wait in it.

A name in the code changes with a deployment, and one in an app setting changes with a provisioning. Each of them is
stopped by its own hook, so that a new queue can be provisioned while the deployed code still empties the old one.
"""

import sys
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any
from urllib.error import HTTPError
from urllib.parse import quote

import azd
import deployed


@dataclass(frozen=True)
class Source:
    """A queue or subscription, by its real name."""

    kind: str
    name: str
    """For a subscription, this is `topic/subscription`."""

    @property
    def topic(self) -> str:
        return self.name.rpartition("/")[0].lower() if self.kind == "subscription" else ""

    @property
    def path(self) -> str:
        """The part of the resource id that follows the namespace, in lower case."""
        if self.kind == "queue":
            return f"queues/{self.name.replace('/', '~')}".lower()
        return f"{self.topic_path}/subscriptions/{self.name.rpartition('/')[2]}".lower()

    @property
    def topic_path(self) -> str:
        return f"topics/{self.topic.replace('/', '~')}"


def sources_of(topology: Mapping[str, Any], settings: Mapping[str, str]) -> Iterator[Source]:
    """Yield what the consumers of a topology read. `settings` has the values for `%Setting%` in names."""
    for source in topology.get("deployment", {}).get("serviceBusConsumers", {}).values():
        if "queue" in source:
            yield Source("queue", azd.resolve(source["queue"], settings))
        else:
            yield Source("subscription", azd.resolve(f"{source['topic']}/{source['subscription']}", settings))


def read_earlier(provisionings: Iterable[deployed.Provisioning]) -> Iterator[Source]:
    """Yield the sources of every provisioning, because Azure does not say which one the deployed code belongs to."""
    for provisioning in provisionings:
        yield from sources_of(provisioning.record.get("topology", {}), provisioning.record.get("names", {}))


def waiting(namespace: str, earlier: Iterable[Source], kept: Iterable[Source]) -> dict[Source, int]:
    """Count the messages of each earlier source that is not kept, if it has any. Raises `OSError`."""
    kept_by_path = {source.path: source for source in kept}
    kept_topics = {source.topic for source in kept_by_path.values()}
    left = {source.path: source for source in earlier if source.path not in kept_by_path}
    allowed = azd.allowed_unset()

    counts = {}
    for source in left.values():
        if not namespace or azd.permission_to_leave(source.kind, source.name) in allowed:
            continue

        count = _count(f"{namespace}/{source.path}", "activeMessageCount", "scheduledMessageCount")
        if count is None:
            continue
        # A scheduled message waits in its topic, and then reaches the subscriptions that exist at that time.
        if source.topic and source.topic not in kept_topics:
            count += _count(f"{namespace}/{source.topic_path}", "scheduledMessageCount") or 0
        if count:
            counts[source] = count
    return counts


def refuse(step: str, counts: Mapping[Source, int]) -> None:
    """Exit with an error if `waiting` has found messages. `step` begins the error's sentence."""
    if not counts:
        return

    lines = "".join(f"\n  the {source.kind} {source.name!r}: {count:,}" for source, count in counts.items())
    permissions = [azd.permission_to_leave(source.kind, source.name) for source in counts]
    sys.exit(
        f"{step} would leave active or scheduled messages unread:{lines}\n"
        "Stop or switch their producers, and let the deployed app process them "
        "(docs/changes.md#rename-or-remove-a-queue).\n"
        f"If another app reads them, or nobody needs them, run this and try again: {azd.command_to_allow(permissions)}"
    )


def _count(resource_id: str, *counters: str) -> int | None:
    """Return the sum of an entity's counters, or None if it has been deleted."""
    try:
        properties = azd.request(f"{quote(resource_id)}?api-version=2024-01-01")["properties"]
    except HTTPError as error:
        if error.code == HTTPStatus.NOT_FOUND:
            return None
        raise

    details = properties.get("countDetails") or {}
    return sum(details.get(counter) or 0 for counter in counters)
