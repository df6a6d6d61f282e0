"""Records what an app declares with its decorators. The runtime, the test harness and the CLI read these records."""

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from functools import cached_property
from itertools import chain
from pathlib import Path
from types import FrameType
from typing import Any, Self

import azure.functions as func

from ...idempotency import Body, Destination, DestinationKind, Effect, Json
from ...idempotency.retries.repeating import RepeatedBy
from ..errors import DeclarationError, require
from ..handles.handles import Container, Dependency, Setting, Table
from ..messages.route_values import RouteValue
from ..once.declaration import DEFAULT_TABLE
from ..once.protected import Protected
from ..settings.connections import Connections, Service
from ..topology.limits import is_index_path
from ..topology.merge import TopologyMerge
from ..topology.model import Topology
from .declared_options import DeclaredOptions
from .shared_sources import OWN_OPTIONS, function_name_for, shared_options

OUTBOX_PATHS = ("/unsent/?", "/parked/at/?")
"""The Cosmos DB index paths that are needed to query for outgoing messages that have not been sent."""
CLAIM_PATHS = ("/claimedUntil/?",)
"""The Cosmos DB index paths needed to find external calls, such as payments, that started but recorded no result."""
ROUTE_PARAMETER = re.compile(r"\{\**(\w+)(?:[^{}]|\{\{|\}\})*\}")
"""Matches an ASP.NET route parameter with any constraints, such as `{id:int}`, and captures its name."""
SETTING_REFERENCE = re.compile(r"%([^%\s]+)%")
"""Matches `%Setting%` in a name or schedule, and captures the setting's name."""


class Trigger(StrEnum):
    """The source of a consumer's messages. Each value has a decorator named `on_<value>`, such as `on_queue`."""

    QUEUE = "queue"
    SUBSCRIPTION = "subscription"
    EVENT_HUB = "event_hub"
    HTTP = "http"
    WEBHOOK = "webhook"
    TIMER = "timer"


SOURCE_KINDS = {
    Trigger.QUEUE: DestinationKind.QUEUE,
    Trigger.SUBSCRIPTION: DestinationKind.TOPIC,
    Trigger.EVENT_HUB: DestinationKind.EVENT_HUB,
}
_PARKING_TRIGGERS = frozenset({Trigger.EVENT_HUB, Trigger.WEBHOOK})
"""These triggers have no dead-letter queue, so rejected messages are saved (parked) in Azure Storage instead."""


def default_name(source: str, group: str) -> str:
    return f"{source}/{group}" if group else source


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class ConsumerDeclaration:
    """A handler with the arguments of its `on_*` decorator, or the combination of several that share a source."""

    name: str
    function_name: str
    trigger: Trigger
    source: str
    """The name of the queue, topic or event hub that triggers the handler, or else its HTTP route or timer schedule."""
    group: str
    """The Service Bus subscription or Event Hubs consumer group. It is empty for other triggers."""
    container: Container
    handler: Callable[..., Any]
    message_type: Any
    result_type: Any
    options: DeclaredOptions
    route_values: Mapping[str, RouteValue] = field(default_factory=dict)
    """The handler's parameters that get the values of route parameters, by name."""
    likely_mistakes: Sequence[str] = ()
    """The mistakes to report when the consumer is built. A blueprint cannot know whether they stop its app."""
    parts: Sequence["ConsumerDeclaration"] = ()
    """If several handlers share the source, their own declarations. `handler` and its types are then the first's."""
    stated: frozenset[str] = frozenset()
    """The names of the options that were passed, even as None."""
    defined_in: FrameType | None = field(default=None, repr=False)
    """The frame of the function or class body whose variable the handler is, or None for a module's."""

    @property
    def handlers(self) -> Sequence["ConsumerDeclaration"]:
        """A declaration for each handler, which includes the options of the whole source."""
        if not self.parts:
            return (self,)
        shared = {name: value for name, value in self.options.passed().items() if name not in OWN_OPTIONS}
        return [replace(part, name=self.name, options=replace(part.options, **shared)) for part in self.parts]

    @property
    def keeps_progress(self) -> bool:
        """Whether this is a timer whose place in its schedule the library stores."""
        return self.trigger is Trigger.TIMER and not self.options.due

    @property
    def filter_paths(self) -> tuple[str, ...]:
        """The paths that `for_each=` needs in the index. The id is always in it, and a table has none."""
        if isinstance(self.container, Table):
            return ()
        paths = (f"/{field.replace('.', '/')}/?" for field in self.options.for_each or () if field != "id")
        return tuple(filter(is_index_path, paths))

    @property
    def repeated_by(self) -> RepeatedBy:
        """What runs a failed message again. A webhook counts as having a broker, because its rejections are parked."""
        if self.trigger is Trigger.TIMER:
            return RepeatedBy.NEXT_RUN
        return RepeatedBy.CLIENT if self.trigger is Trigger.HTTP else RepeatedBy.BROKER

    @property
    def subjects(self) -> Sequence[str]:
        return self.options.subjects

    @property
    def accepts_shared_ids(self) -> bool:
        """Whether different messages may have one message id, because something else tells them apart."""
        return bool(self.options.identity or self.options.latest_state)

    def shares_source_with(self, other: "ConsumerDeclaration") -> bool:
        """Whether both handle some types of one source, and leave their name to be derived from it."""
        is_same_source = (self.trigger, self.source, self.group) == (other.trigger, other.source, other.group)
        return is_same_source and all(part.subjects and part.options.name is None for part in (self, other))

    def joined(self, other: "ConsumerDeclaration") -> "ConsumerDeclaration":
        """Combine two declarations of one consumer. Raises `DeclarationError` unless they can share a source."""
        if other is self:
            return self
        twice = f"The consumer {self.name!r} is declared twice."
        rename = f"{twice} Give one of them another name=."
        require((self.trigger, self.source, self.group) == (other.trigger, other.source, other.group), rename)
        require(self.trigger not in (Trigger.HTTP, Trigger.TIMER), rename)
        require(
            self.subjects and other.subjects,
            f"{twice} If both handlers need every message, give each its own consumer group, subscription or queue. "
            "To share the source, give each handler its own subject=.",
        )

        known = self.parts or (self,)
        added = [part for part in other.parts or (other,) if part not in known]
        parts = (*known, *added)

        # This declaration's options stand for all its handlers, so that adding one does not visit the others.
        members = (self, *added)
        try:
            shared = shared_options([(member.handler_name, member.options) for member in members])
        except DeclarationError:
            shared = shared_options([(part.handler_name, part.options) for part in parts])  # names the right handlers

        of_members = {
            option: value for member in reversed(members) for option, value in member.options.passed().items()
        }
        options = replace(
            DeclaredOptions(**of_members | shared),
            subject=tuple(chain.from_iterable(member.subjects for member in members)),
            publishes=tuple(dict.fromkeys(to for member in members for to in member.publishes)),
            effects=tuple({effect.name: effect for member in members for effect in member.effects}.values()),
        )
        name = options.name or default_name(options.renamed_from or self.source, self.group)
        function_name = options.function_name or function_name_for(name)
        return replace(parts[0], name=name, function_name=function_name, options=options, parts=parts)

    def with_only(self, addition: "ConsumerDeclaration") -> "ConsumerDeclaration":
        """Return this consumer with its source's options, but only with the handlers that `addition` brought."""
        if not self.parts:
            return self
        options = replace(self.options, subject=addition.subjects)
        return replace(self, options=options, parts=addition.parts or (addition,))

    @property
    def handler_name(self) -> str:
        return getattr(self.handler, "__name__", self.function_name)

    @property
    def key_source(self) -> str:
        """The source as it appears in deduplication keys, which is the earlier name if it has been renamed."""
        return self.options.renamed_from or self.source

    @property
    def key_entity(self) -> tuple[str, str]:
        """The source and the group that the keys name. A subscription's earlier name shows only in `name=`."""
        source = self.key_source
        if self.trigger is Trigger.SUBSCRIPTION and self.name.startswith(f"{source}/"):
            return source, self.name.removeprefix(f"{source}/")
        return source, self.group

    @property
    def publishes(self) -> Sequence[Destination]:
        return tuple(self.options.publishes or ())

    @property
    def effects(self) -> Sequence[Effect]:
        return tuple(self.options.effects or ())

    @property
    def methods(self) -> Sequence[str]:
        """The HTTP methods that an HTTP or webhook consumer accepts. Other triggers have none."""
        default = {Trigger.HTTP: ("POST",), Trigger.WEBHOOK: ("POST", "OPTIONS")}.get(self.trigger, ())
        methods = default if self.options.methods is None else self.options.methods
        return tuple(str(method).upper() for method in methods)

    @property
    def route_parameters(self) -> Sequence[str]:
        return ROUTE_PARAMETER.findall(self.source) if self.methods else ()


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class ResourceDeclaration:
    """An HTTP route that serves documents with GET and, if `read` is set, replaces them with PUT.

    `is_name` validates an id, `show` selects the fields that clients may see, and `read` parses the body of a PUT.
    """

    name: str
    route: str
    container: Container
    model: Any
    is_name: Callable[[str], object]
    show: Callable[[Body], Json]
    read: Callable[[str, bytes], Body] | None
    auth_level: func.AuthLevel | None
    created_by: str | None = None


@dataclass(frozen=True, slots=True)
class Endpoint:
    """The HTTP endpoint of the health check or of the OpenAPI document."""

    route: str
    auth_level: func.AuthLevel | None
    info: Mapping[str, str] = field(default_factory=dict)
    """The `info` object of the OpenAPI document."""


@dataclass(frozen=True, kw_only=True, eq=False)
class Declarations:
    """An app's or blueprint's consumers and Azure resources. Reading them needs no app settings or network access."""

    database: str | None = None
    strict: bool = True
    """Whether a mistake in these declarations stops the app."""
    connections: Connections = field(default_factory=Connections)
    configured: Topology | None = None
    """The queues, topics, event hubs and containers that are listed in topology.json or the `topology=` argument.

    Unlike the `topology` property, this does not include those that are declared only in code.
    """
    topology_file: Path | None = None
    consumers: Mapping[str, ConsumerDeclaration] = field(default_factory=dict)
    containers: Mapping[str, Container] = field(default_factory=dict)
    """The Cosmos DB containers and the Azure Storage tables, by name."""
    entities: Mapping[str, Destination] = field(default_factory=dict)
    """The queues, topics and event hubs that are declared with `app.queue`, `app.topic` or `app.event_hub`.

    A queue, topic or event hub that is only named in an `on_*` decorator appears in `topology`, but not here.
    """
    resources: Mapping[str, ResourceDeclaration] = field(default_factory=dict)
    settings: Mapping[str, Setting] = field(default_factory=dict)
    dependencies: list[Dependency[Any]] = field(default_factory=list)
    endpoints: Mapping[str, Endpoint] = field(default_factory=dict)
    """The built-in endpoints, keyed by function name (`health` or `openapi`)."""
    once: Mapping[str, Protected] = field(default_factory=dict)
    """The functions that are protected with `once`, by name."""

    def merged(self, other: "Declarations") -> Self:
        """Combine these declarations with `other`. Raises `DeclarationError` if the two conflict."""
        default = Connections()
        connections = [each.connections for each in (self, other) if each.connections != default]
        consumers = dict(self.consumers)
        for consumer in other.consumers.values():
            _add_consumer(consumers, consumer)
        return type(self)(
            database=_common_value("database", self.database, other.database),
            strict=self.strict and other.strict,
            connections=_common_value("connections", *connections) or default,
            configured=_common_value("topology", self.configured, other.configured),
            topology_file=self.topology_file or other.topology_file,
            consumers=consumers,
            containers=_union("container", self.containers, other.containers),
            entities=_union("entity", self.entities, other.entities),
            resources=_union("resource", self.resources, other.resources, "Give one of them another name=."),
            settings=_union("setting", self.settings, other.settings),
            dependencies=self.dependencies + other.dependencies,
            endpoints=_union("endpoint", self.endpoints, other.endpoints, "Remove one of them."),
            once=_union("function", self.once, other.once, "Give one of them another name in @app.once."),
        )

    @property
    def handlers(self) -> Sequence[ConsumerDeclaration]:
        return [handler for each in self.consumers.values() for handler in each.parts or [each]]

    @property
    def handles(self) -> list[object]:
        """The objects that `app.container`, `app.table`, `app.setting` and `app.dependency` have returned."""
        return [*self.containers.values(), *self.settings.values(), *self.dependencies]

    def location_of(self, container: str) -> tuple[str | None, ...]:
        """Return the connection of a table, or the connection and database of a Cosmos DB container."""
        if container in self.tables:
            return (self.connections.storage,)
        return self.connections.cosmos, self.topology.database

    @property
    def tables(self) -> Mapping[str, Table]:
        """The entries of `containers` that are Azure Storage tables rather than Cosmos DB containers."""
        return {name: each for name, each in self.containers.items() if isinstance(each, Table)}

    @property
    def services(self) -> frozenset[Service]:
        """The Azure services that the app uses. Connection settings are required only for these."""
        triggers = {each.trigger for each in self.consumers.values()}
        kinds = {SOURCE_KINDS.get(trigger) for trigger in triggers}
        kinds |= {destination.kind for each in self.consumers.values() for destination in each.publishes}
        used = {
            Service.COSMOS: self.containers.keys() - self.tables.keys(),
            Service.STORAGE: triggers & _PARKING_TRIGGERS or self.tables or self.once,
            Service.SERVICE_BUS: kinds & {DestinationKind.QUEUE, DestinationKind.TOPIC},
            Service.EVENT_HUBS: DestinationKind.EVENT_HUB in kinds,
        }
        return frozenset(service for service, users in used.items() if users)

    @property
    def relay_functions(self) -> Mapping[str, str]:
        """For each container with an outbox, the name of the change feed function (relay) that sends its messages."""
        containers = [each.container.name for each in self.consumers.values() if each.publishes]
        plain = {name: SETTING_REFERENCE.sub(r"\1", name) for name in containers}
        return {name: f"relay_{re.sub(r'[^A-Za-z0-9_-]', '_', text)}_outbox" for name, text in plain.items()}

    @property
    def former_outboxes(self) -> Sequence[str]:
        """The containers that have no relay, but still have an outbox's index. They may hold unsent messages."""
        without_relay = self.containers.keys() - self.tables.keys() - self.relay_functions.keys()
        return sorted(name for name in without_relay if self.topology.indexes(name, "/unsent/?"))

    @cached_property
    def topology(self) -> Topology:
        """The Azure resources in topology.json, plus any that only the code declares, which get default settings."""
        return self._merge.result()

    @property
    def drift(self) -> Sequence[str]:
        """The resources and index paths that the code declares but topology.json lacks."""
        return self._merge.added

    @cached_property
    def _merge(self) -> TopologyMerge:
        # The code's database wins, because it may come from the environment. `topology` reports a difference.
        configured = self.configured or Topology()
        merge = TopologyMerge(replace(configured, database="") if self.database else configured, self.database)
        for container in self.containers.values():
            if container != DEFAULT_TABLE:
                merge.container(container, container.indexed)
        for each in self.consumers.values():
            if each.trigger is Trigger.QUEUE and each.accepts_shared_ids:
                merge.queue_for_shared_ids(each.source)
        for entity in self.entities.values():
            merge.entity(entity.kind, entity.name, entity.requires_session or None)
        for each in self.consumers.values():
            paths = (OUTBOX_PATHS if each.publishes else ()) + (CLAIM_PATHS if each.effects else ())
            merge.container(each.container, paths + each.filter_paths)
            sessions = each.options.sessions
            if each.trigger is Trigger.QUEUE:
                merge.entity(DestinationKind.QUEUE, each.source, sessions)
            elif each.trigger is Trigger.SUBSCRIPTION:
                merge.subscription(
                    each.source, each.group, sessions, () if each.options.subject_from is not None else each.subjects
                )
            elif each.trigger is Trigger.EVENT_HUB:
                merge.consumer_group(each.source, each.group)
        return merge


def _add_consumer(consumers: dict[str, ConsumerDeclaration], consumer: ConsumerDeclaration) -> None:
    """If only one handler of a source has `renamed_from=`, their names differ until they are joined."""
    sibling = next(filter(consumer.shares_source_with, consumers.values()), None) if consumer.subjects else None
    if sibling and sibling.name != consumer.name:
        consumer = consumers.pop(sibling.name).joined(consumer)

    consumers[consumer.name] = consumers.get(consumer.name, consumer).joined(consumer)


def _common_value[T](argument: str, *values: T | None) -> T | None:
    given = [value for value in values if value is not None]
    if any(value != given[0] for value in given):
        raise DeclarationError(f"The app and its blueprints set different values for {argument}=. Set it in one place.")
    return given[0] if given else None


def _union[T](
    kind: str, first: Mapping[str, T], second: Mapping[str, T], fix: str = "Declare it once and share the object."
) -> dict[str, T]:
    for name, value in second.items():
        if first.get(name, value) != value:
            raise DeclarationError(f"The {kind} {name!r} is declared twice. {fix}")
    return {**first, **second}
