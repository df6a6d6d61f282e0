"""Finds the app's connection strings whose `EntityPath` is not the entity that they are used for."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import NamedTuple

from ...app import Service, declarations_of
from ...app.declarations.declarations import SOURCE_KINDS, Trigger
from ...host_rules.app_settings import connection_name, find_setting
from ...idempotency import DestinationKind
from ..environment.entity_paths import is_limited_to_another, limit_of
from .plain_functions import bound_broker_entities


@dataclass(frozen=True, slots=True)
class LimitedConnection:
    setting: str
    entities: list[str]
    """The declared names that differ from its `EntityPath`."""
    is_error: bool
    """Whether a consumer certainly cannot receive or publish."""

    def __str__(self) -> str:
        return f"{limit_of(self.setting)} This concerns {', '.join(map(repr, self.entities))}."


class _Use(NamedTuple):
    setting: str
    entity: str
    by_host: bool
    """Whether the Functions host opens the entity, as for a trigger, and not the Python SDK."""
    must_match: bool
    """Whether another `EntityPath` certainly makes this use fail."""


def limited_connections(app: object, settings: Mapping[str, str]) -> list[LimitedConnection]:
    by_setting: dict[str, list[_Use]] = {}
    for use in _uses(app, settings):
        if is_limited_to_another(use.setting, use.entity, settings, by_host=use.by_host):
            by_setting.setdefault(use.setting, []).append(use)
    return [
        LimitedConnection(setting, sorted({use.entity for use in uses}), any(use.must_match for use in uses))
        for setting, uses in by_setting.items()
    ]


def _uses(app: object, settings: Mapping[str, str]) -> Iterator[_Use]:
    declarations = declarations_of(app)
    connections = declarations.connections
    for consumer in declarations.consumers.values():
        disabled = find_setting(settings, f"AzureWebJobs.{consumer.function_name}.Disabled") or ""
        runs = disabled.casefold() not in ("true", "1")
        if consumer.trigger in SOURCE_KINDS:
            is_hub = consumer.trigger is Trigger.EVENT_HUB
            setting = connection_name(settings, connections[_service(is_hub)])
            yield _Use(setting, consumer.source, by_host=True, must_match=runs and not is_hub)
        for destination in consumer.publishes:
            is_hub = destination.kind is DestinationKind.EVENT_HUB
            yield _Use(connections[_service(is_hub)], destination.name, by_host=False, must_match=runs and not is_hub)
    for setting, entity in bound_broker_entities(app, settings):
        yield _Use(setting, entity, by_host=True, must_match=False)


def _service(is_hub: bool) -> Service:
    return Service.EVENT_HUBS if is_hub else Service.SERVICE_BUS
