"""Reads which event hubs exist, and checks them against the limits of the real service.

Source of the limits: Microsoft, "Azure Event Hubs quotas and limits".
"""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, NamedTuple

from ..broker import Members, TopologyError, entities

SHORTEST_RETENTION = timedelta(hours=1)
DEFAULT_CONSUMER_GROUP = "$Default"  # every hub has it
# Ours, not the broker's: how long operators may send a parked event again.
RESUBMISSION_ALLOWANCE = "parkedEventResubmissionAllowance"


class Tier(NamedTuple):
    """The upper limits of a pricing tier."""

    hubs: int
    partitions: int
    consumer_groups: int
    retention: timedelta


TIERS = {
    "Basic": Tier(10, 32, 1, timedelta(days=1)),
    "Standard": Tier(10, 32, 20, timedelta(days=7)),
    "Premium": Tier(1600, 100, 100, timedelta(days=90)),
    "Dedicated": Tier(1000, 1024, 1000, timedelta(days=90)),
}


@dataclass(frozen=True, slots=True)
class HubSettings:
    """What an event hub was created with."""

    name: str  # the entity path
    partition_count: int  # partitions, named "0" and up
    consumer_groups: tuple[str, ...]  # names, the default one included
    retention: timedelta  # how long an event can be read


def parse_topology(document: Mapping[str, Any]) -> dict[str, HubSettings]:
    """The event hubs of a topology document by name; raises TopologyError, which names the member at fault."""
    if (tier := TIERS.get(str(document.get("eventHubsTier") or "Standard"))) is None:
        raise TopologyError(f"eventHubsTier must be one of {', '.join(TIERS)}")
    hubs = entities(document, "eventHubs")
    if len(hubs) > tier.hubs:
        raise TopologyError(f"eventHubs must be at most {tier.hubs} in this eventHubsTier")
    return {name: _hub(name, members, tier) for name, members in hubs.items()}


def _hub(name: str, members: Members, tier: Tier) -> HubSettings:
    partitions = members.number("partitionCount")
    if partitions is None or not 1 <= partitions <= tier.partitions:
        raise members.error("partitionCount", f"must be a number from 1 to {tier.partitions}")
    retention = members.duration("messageRetention")
    if retention is None or not SHORTEST_RETENTION <= retention <= tier.retention:
        raise members.error("messageRetention", f"must be within {SHORTEST_RETENTION} to {tier.retention}")
    groups = {group.lower(): group for group in (DEFAULT_CONSUMER_GROUP, *members.texts("consumerGroups"))}
    if len(groups) > tier.consumer_groups:
        raise members.error(
            "consumerGroups", f"must be at most {tier.consumer_groups}, {DEFAULT_CONSUMER_GROUP} included"
        )
    members.duration(RESUBMISSION_ALLOWANCE)
    members.texts("readersThatSkipCopies")
    members.finish()
    return HubSettings(name, partitions, tuple(groups.values()), retention)
