"""The sample's API of version 0.1, on top of `Runtime`. Reached only through the alias modules in shared/."""

import functools
import json
import os
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Self, cast

from pydantic import BaseModel, ConfigDict, Field, field_validator

from ..app import Adapters, Connections, Declared, IdempotentApp, Runtime, Topology, openapi_document, triggers
from ..app.connection_strings import is_url
from ..app.settings import CosmosSettings, EventHubsSettings, ServiceBusSettings, StorageSettings, read_all
from ..idempotency import IndexedStore, Store
from ..parking.storage_account import Clients
from ..relay.relay import OutboxRelay
from ..stores.late import SearchedStore
from ..telemetry import Telemetry
from ..transports.event_hubs import StreamConsumer
from ..transports.http import HttpConsumer
from ..transports.http_resource import HttpResource
from ..transports.parking import ParkingLot
from ..transports.service_bus import QueueConsumer, SubscriptionConsumer
from ..transports.timer import CatchUpConsumer
from ..transports.webhooks import WebhookConsumer
from . import payments
from .shop import shop

if TYPE_CHECKING:
    from ..desk import Desk

_SHARED = Path(__file__).parents[1]
_OLD_TOPOLOGY = _SHARED / "topology.json"
TOPOLOGY = Topology.read(_OLD_TOPOLOGY if _OLD_TOPOLOGY.exists() else _SHARED.with_name("topology.json"))
FILE = _SHARED / "openapi.json"


class App(Runtime):
    """The sample's runtime, with typed look-ups that raise `LookupError`."""

    def __init__(self, environment: Mapping[str, str]) -> None:
        super().__init__(replace(shop.declarations, configured=TOPOLOGY), environment, check_all=True)

    def consumer(self, name: str) -> QueueConsumer[Any]:
        return self._find(QueueConsumer, name)

    def subscription_consumer(self, name: str) -> SubscriptionConsumer[Any]:
        return self._find(SubscriptionConsumer, name)

    def stream_consumer(self, name: str) -> StreamConsumer[Any]:
        return self._find(StreamConsumer, name)

    def http_consumer(self, name: str) -> HttpConsumer[Any]:
        return self._find(HttpConsumer, name)

    def webhook_consumer(self, name: str) -> WebhookConsumer[Any]:
        return self._find(WebhookConsumer, name)

    def catch_up_consumer(self, name: str) -> CatchUpConsumer[Any]:
        return self._find(CatchUpConsumer, name)

    def resource(self, name: str) -> HttpResource:
        route = resources(self.stores)[name].route
        return next(each for each in self.resources.values() if each.route == route)

    def relay(self, container: str) -> OutboxRelay:
        if container not in self.relays:
            raise LookupError(f"Nothing is published from container {container!r}, only from {sorted(self.relays)}.")
        return self.relays[container]

    def storage(self, container: str) -> Clients:
        return self.clients.storage(container)

    @functools.cached_property
    def desk(self) -> "Desk":
        from ..desk import Desk

        clients, insights = self.clients, self.environment.get("APPLICATIONINSIGHTS_CONNECTION_STRING")
        desk = Desk(clients.brokers, clients.storage, clients.cosmos, self.topology.database, insights)
        self.on_close(desk.close)
        return desk

    def _find[C](self, kind: type[C], name: str) -> C:
        if isinstance(found := self.consumers.get(name), kind):
            return found
        names = sorted(name for name, each in self.consumers.items() if isinstance(each, kind))
        raise LookupError(f"The sample declares no {kind.__name__} {name!r}, only {names}.")


@functools.cache
def app() -> App:
    """The process's shared `App`."""
    return App(os.environ)


def declared(
    topology: Topology,
    stores: Mapping[str, IndexedStore],
    parking: ParkingLot,
    provider: payments.PaymentProvider,
    telemetry: Telemetry,
) -> Iterator[Declared]:
    """The sample's consumers on the given adapters."""
    adapters = Adapters(
        store=lambda container: cast(SearchedStore, stores[container.name]),
        parking=parking,
        telemetry=telemetry,
        dependencies={payments.provider: provider},
    )
    yield from Runtime(replace(shop.declarations, configured=topology), {}, adapters).consumers.values()


def resources(stores: Mapping[str, Store]) -> dict[str, HttpResource]:
    """The sample's resources, by container."""
    return {
        each.container.name: HttpResource(each.route, stores[each.container.name], each.is_name, each.show, each.read)
        for each in shop.declarations.resources.values()
    }


def by_name(consumers: Iterable[Declared]) -> dict[str, Declared]:
    """Consumers by the names in their keys. Raises `LookupError` for what the topology does not have, `ValueError` for
    two of one name."""
    named: dict[str, Declared] = {}
    for each in consumers:
        match each:
            case QueueConsumer(queue=queue):
                TOPOLOGY.queue(queue)
            case SubscriptionConsumer(topic=topic, subscription=subscription):
                TOPOLOGY.topic(topic).retention(subscription)
            case StreamConsumer(hub=hub):
                TOPOLOGY.event_hub(hub)
        if each.consumer.name in named:
            raise ValueError(f"Two consumers are declared as {each.consumer.name!r}.")
        named[each.consumer.name] = each
    return named


def document() -> dict[str, Any]:
    """The sample's OpenAPI document."""
    return openapi_document(shop)


def text() -> str:
    """The sample's OpenAPI document as it is served."""
    return json.dumps(document(), indent=2, sort_keys=True) + "\n"


def entry_point_attribute(entry_point: IdempotentApp, name: str) -> object:
    """A function or constant that function_app.py used to define."""
    if not name.startswith("_"):
        runtime = entry_point.runtime
        relays = {f"relay_{container}": relay for container, relay in runtime.relays.items()}
        constants = {**runtime.consumers, **resources(runtime.stores), **relays}
        known: dict[str | None, object] = {key.upper(): value for key, value in constants.items()}
        known |= {"FEED_PAGE": triggers.FEED_PAGE, "FEED_POLL_MILLISECONDS": triggers.FEED_POLL_MILLISECONDS}
        known |= {each.build().get_function_name(): each for each in triggers.functions_for(runtime)}
        if name in known:
            return known[name]
    raise AttributeError(f"module 'function_app' has no attribute {name!r}")


class PaymentsSettings(BaseModel):
    """The address of the payment provider."""

    model_config = ConfigDict(frozen=True)

    url: str = Field(alias="PaymentsUrl")

    @field_validator("url")
    @classmethod
    def _usable(cls, url: str) -> str:
        if not is_url(url):
            raise ValueError(f"Expected {payments.provider_url.expected}")
        return url


@dataclass(frozen=True, slots=True)
class Settings:
    """All settings of the sample."""

    cosmos: CosmosSettings
    storage: StorageSettings
    service_bus: ServiceBusSettings | None = None
    event_hubs: EventHubsSettings | None = None
    payments: PaymentsSettings | None = None

    @classmethod
    def read(cls, environment: Mapping[str, str], storage_clients: Callable[[str], object] | None = None) -> Self:
        """Raises `SettingsError`. Without `storage_clients`, only Cosmos DB and storage are read."""
        if storage_clients is None:
            return cls(*read_all(lambda: CosmosSettings.read(environment), lambda: StorageSettings.read(environment)))
        return cls(
            *read_all(
                lambda: CosmosSettings.read(environment),
                lambda: StorageSettings.read(environment).accepted_by(storage_clients, Connections().storage),
                lambda: ServiceBusSettings.read(environment),
                lambda: EventHubsSettings.read(environment),
                lambda: PaymentsSettings(PaymentsUrl=payments.provider_url.read(environment)),
            )
        )
