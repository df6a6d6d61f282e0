"""Finds the event hubs on which a stopped consumer can go unnoticed.

The metrics of Event Hubs add up the reads of all consumer groups. The alert `streams-fall-behind` divides that sum by
`fewestReaders` of main.bicep, so the reads of any further group can hide a stall.
"""

import azd


def warning() -> str | None:
    hubs = azd.topology().get("eventHubs", {})
    groups = {name: hub["consumerGroups"] for name, hub in hubs.items() if hub.get("consumerGroups")}

    # A trial has no log alerts, and its metric alert fires only if nothing at all is read.
    counted = 1 if azd.value("TRIAL").lower() == "true" else _fewest_readers(groups)
    unwatched = [name for name, listed in groups.items() if len(listed) > counted]
    if not unwatched:
        return None

    return (
        f"The alerts add up the reads of the consumer groups of {', '.join(unwatched)}, so they can miss a stopped "
        "consumer, whose events then expire. Run `idempotent-consumers status` on a schedule."
    )


def _fewest_readers(groups: dict[str, list[str]]) -> int:
    consumers = azd.deployment().get("keys", {})
    readers = [sum(f"{hub}/{group}" in consumers for group in listed) for hub, listed in groups.items()]
    return max(1, min(readers, default=1))
