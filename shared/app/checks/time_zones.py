"""Finds a time zone that the plan does not support, so that the host may fire the app's timers at other times."""

from collections.abc import Iterator, Mapping

from ...host_rules.app_settings import ZONE_SETTINGS, configuration_path, find_setting
from ..declarations.declarations import Declarations, Trigger

_FLEX = "FlexConsumption"
_NAMES_OF_UTC = frozenset({"UTC", "Etc/UTC", "GMT", "Etc/GMT"})


def ignored_time_zones(declarations: Declarations, settings: Mapping[str, str]) -> Iterator[str]:
    """Only the running app has the setting that names its plan. What topology.json lists is for the templates' plan."""
    if not any(consumer.trigger is Trigger.TIMER for consumer in declarations.consumers.values()):
        return

    plan = find_setting(settings, "WEBSITE_SKU")
    for name in ZONE_SETTINGS:
        zone = find_setting(settings, name)
        entry = _entry_in_topology(declarations, name)
        if plan:
            is_ignored = plan == _FLEX and bool(zone) and zone not in _NAMES_OF_UTC
        else:
            is_ignored = entry is not None and (zone or str(entry.get("default"))) not in _NAMES_OF_UTC

        if is_ignored:
            places = "the app settings" if entry is None else "the app settings and from appSettings in topology.json"
            yield (
                f"Flex Consumption does not support the time zone in {name}, and may fire timers in UTC. "
                f"Remove {name} from {places}, and write the schedules in UTC."
            )


def _entry_in_topology(declarations: Declarations, name: str) -> Mapping[str, object] | None:
    """Only the `topology` command validates `appSettings`, so it can have any form."""
    entries = declarations.topology.deployment.get("appSettings")
    for listed, entry in entries.items() if isinstance(entries, dict) else ():
        if configuration_path(listed) == configuration_path(name) and isinstance(entry, dict):
            return entry
    return None
