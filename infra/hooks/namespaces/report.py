"""Writes what differs in the existing namespaces, and the request for their owner."""

import json
import textwrap
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import groupby
from typing import Any

from .differences import Difference
from .needs import BUS_OWNER, BUS_RECEIVER, BUS_SENDER, HUB_RECEIVER, HUB_SENDER, TTL, Need, seconds

_WIDTH = 96
_AZURE_LOCK_DURATION = "PT1M"
_REASONS = {
    BUS_OWNER: "Data Owner lets the app receive, and count the waiting messages in order to scale.",
    BUS_RECEIVER: "Data Receiver lets the app receive.",
    HUB_RECEIVER: "Data Receiver lets the app receive.",
    BUS_SENDER: "Data Sender lets the app publish.",
    HUB_SENDER: "Data Sender lets the app publish.",
}
_OWN_SOURCES = ("queues", "subscriptions", "consumerGroups")
_FIXED_AT_CREATION = ("requiresSession", "requiresDuplicateDetection", "duplicateDetectionHistoryTimeWindow")
_ALL_MESSAGES = json.dumps({"sqlExpression": "1=1"})
_DEFAULT_RULE = "topology-default"
"""Stands for the name $Default, because Resource Manager may accept a rule of that name and then drop it."""


def problems(found: Sequence[tuple[Need, Difference]]) -> str:
    lines = list(dict.fromkeys(f"  {need.path} {difference.text}" for need, difference in found))
    if edits := _merged_edits(difference for _, difference in found):
        lines.append(
            "To accept those settings, merge this into topology.json, and run `idempotent-consumers topology` and "
            "`azd up`:"
        )
        lines.append(f"  {json.dumps(edits)}")
    return _as_text(lines)


def _merged_edits(differences: Iterable[Difference]) -> dict[str, Any]:
    """Return the edits as a part of topology.json. A topic gets the longest time to live that a subscription needs."""
    merged: dict[str, Any] = {}
    for difference in differences:
        for (*parents, setting), value in difference.edits.items():
            entry = merged
            for key in parents:
                entry = entry.setdefault(key, {})
            is_merged = setting == TTL and TTL in entry
            entry[setting] = max(value, entry[TTL], key=seconds) if is_merged else value
    return merged


def request(needs: Sequence[Need], app: str, environment: str, principal: str) -> str:
    """Write steps that are safe whether or not each entity exists, because the user may not be allowed to look."""
    lines = [
        f"The app {app} ({environment}) needs these entities, and these roles on them.",
        f"Its managed identity has the object id {principal}.",
        "Create those that are missing, and change the others in place, in the order given.",
    ]
    sources = [need for need in needs if need.is_read]
    if sources:
        lines.append("If a queue, subscription or consumer group that it reads has another reader, forwards anything")
        lines.append("or differs in requiresSession, leave that one as it is, and tell the app's team.")

    for namespace, entities in groupby(needs, key=lambda need: need.namespace):
        lines += ["", f"In {namespace}"]
        for need in entities:
            lines.append(f"  {need.path}: {', '.join(need.roles)}")
            lines += [f"    {step}" for step in _steps(need)]

    lines.append("")
    lines += dict.fromkeys(_REASONS[role] for need in needs for role in need.roles)
    lines.append("The user or pipeline that deploys the app needs Reader on the namespace.")
    if sources:
        lines += _about_sources(sources)
    lines.append("No other environment of this app may send to these entities: both would use the same message ids.")
    return _as_text(lines)


def _about_sources(sources: Sequence[Need]) -> Iterator[str]:
    resubmitted_to = dict.fromkeys(need.parent or need.path for need in sources)
    yield "What it reads must be Active, and neither that nor its topic may ever auto-delete on idle."
    yield "Its operators' group needs Data Receiver wherever the app reads. To resubmit, it needs"
    yield f"Data Sender on {', '.join(resubmitted_to)}."

    if any(need.parent for need in sources):
        yield "Operators resubmit through the topic or hub, so its other readers get those copies too."
    if any(need.kind == "subscriptions" for need in sources):
        yield "Assign a role on a subscription with the Azure CLI, because the portal cannot."
        yield "When the app is retired, delete its subscriptions, or they fill their topics."


def _steps(need: Need) -> Iterator[str]:
    """Say what to do to one entity. Of one that others use too, only a hub's short retention is changed."""
    settings = _azure_settings(need)
    is_own = need.is_read and need.kind in _OWN_SOURCES
    always = [name for name in settings if is_own and name not in _FIXED_AT_CREATION]
    if_new = [name for name in settings if name not in always]

    # Expired messages must be dead-lettered before a shorter time to live makes any expire.
    always.sort(key=lambda name: name == TTL)
    for prefix, names in (("", always), ("if it is new: ", if_new)):
        if names:
            yield from textwrap.wrap(prefix + " ".join(f"{name}={settings[name]}" for name in names), _WIDTH)

    if need.kind == "eventHubs" and need.is_read:
        yield "If it keeps events for less than one day, raise that to one day. Never shorten its retention."
    if need.kind == "subscriptions":
        if "requiresSession" in settings:
            yield "Its topic needs supportOrdering=true."
        yield from _rule_steps(need.settings.get("rules", {}))


def _azure_settings(need: Need) -> dict[str, str]:
    settings = {name: value for name, value in need.settings.items() if name != "rules"}
    if settings.get("lockDuration") == _AZURE_LOCK_DURATION:
        del settings["lockDuration"]
    if settings.get("duplicateDetectionHistoryTimeWindow"):
        settings["requiresDuplicateDetection"] = True  # In Azure, the window alone turns nothing on.
    if need.kind == "topics":
        settings["supportOrdering"] = True

    # What the file turns off is off in Azure by default.
    return {name: "true" if value is True else str(value) for name, value in settings.items() if value}


def _rule_steps(rules: Mapping[str, Any]) -> Iterator[str]:
    """Order the steps so that some rule always selects each wanted message. Others are not stored."""
    if not rules:
        yield f"Unless it has a rule for all messages, create {_DEFAULT_RULE}: {_ALL_MESSAGES}"
        return

    if len(rules) > 1:
        yield "If it has a rule for all messages (1=1), first add a second one, as the next step can remove it."
    yield "Create or replace these rules:"
    for name, rule in rules.items():
        yield f"{_DEFAULT_RULE if name == '$Default' else name}: {json.dumps(rule)}"
    yield "Then delete $Default if it is still there, and any unlisted rule for all messages (1=1)."


def _as_text(lines: Iterable[str]) -> str:
    """Join the lines, and escape any control character that a name has brought into one."""
    return "\n".join("".join(map(_printable, line)) for line in lines)


def _printable(character: str) -> str:
    return character if character.isprintable() else ascii(character)[1:-1]
