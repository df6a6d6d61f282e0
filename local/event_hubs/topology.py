"""Reads which event hubs exist, and checks them against the limits of the real service.

Source of the limits: Microsoft, "Azure Event Hubs quotas and limits" (Standard tier).
"""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

from ..broker import Members, entities

MOST_PARTITIONS = 32
MOST_CONSUMER_GROUPS = 20
SHORTEST_RETENTION = timedelta(hours=1)
LONGEST_RETENTION = timedelta(days=7)
DEFAULT_CONSUMER_GROUP = "$Default"  # every hub has it
# Ours, not the broker's: how long operators may send a parked event again.
RESUBMISSION_ALLOWANCE = "parkedEventResubmissionAllowance"


@dataclass(frozen=True, slots=True)
class HubSettings:
    """What an event hub was created with."""

    name: str  # the entity path
    partition_count: int  # partitions, named "0" and up
    consumer_groups: tuple[str, ...]  # names, the default one included
    retention: timedelta  # how long an event can be read


def parse_topology(document: Mapping[str, Any]) -> dict[str, HubSettings]:
    """The event hubs of a topology document by name; raises TopologyError, which names the member at fault."""
    return {name: _hub(name, members) for name, members in entities(document, "eventHubs").items()}


def _hub(name: str, members: Members) -> HubSettings:
    partitions = members.number("partitionCount")
    if partitions is None or not 1 <= partitions <= MOST_PARTITIONS:
        raise members.error("partitionCount", f"must be a number from 1 to {MOST_PARTITIONS}")
    retention = members.duration("messageRetention")
    if retention is None or not SHORTEST_RETENTION <= retention <= LONGEST_RETENTION:
        raise members.error("messageRetention", f"must be within {SHORTEST_RETENTION} to {LONGEST_RETENTION}")
    groups = {group.lower(): group for group in (DEFAULT_CONSUMER_GROUP, *members.texts("consumerGroups"))}
    if len(groups) > MOST_CONSUMER_GROUPS:
        raise members.error(
            "consumerGroups", f"must be at most {MOST_CONSUMER_GROUPS}, {DEFAULT_CONSUMER_GROUP} included"
        )
    members.duration(RESUBMISSION_ALLOWANCE)
    members.finish()
    return HubSettings(name, partitions, tuple(groups.values()), retention)
