"""Creates senders for Service Bus and Event Hubs, and imports their SDKs on first use.

The SDKs load about two hundred modules, which are needed only to send outbox messages and to run operator commands. On
a plan that scales each function separately, most instances never send a message.
"""

import asyncio
from collections.abc import Callable, Sequence
from importlib import import_module
from typing import TYPE_CHECKING

from ..idempotency import Destination, DestinationKind, Outgoing
from .sender import Sender

if TYPE_CHECKING:
    from .event_hubs import EventHubs
    from .namespace import Namespace
    from .service_bus import ServiceBus


class Brokers:
    """The app's Service Bus namespace and Event Hubs namespace."""

    def __init__(
        self,
        service_bus: Callable[[], "Namespace"],
        event_hubs: Callable[[], "Namespace"],
        resolve: Callable[[str], str] = str,
    ) -> None:
        """`service_bus` and `event_hubs` return a namespace's connection settings.

        `resolve` turns an entity's declared name into its name in Azure. The senders and clients take declared names.
        None of the functions is called until it is needed, so any error in the settings is raised then.
        """
        self._resolve = resolve
        self._namespaces = service_bus, event_hubs
        self._service_bus: ServiceBus | None = None
        self._event_hubs: EventHubs | None = None

    def sender(self, destination: Destination) -> Sender:
        """Return a sender for a destination. It connects on its first send."""
        module = ".event_hubs" if destination.kind is DestinationKind.EVENT_HUB else ".service_bus"
        return _LazySender(module, lambda: self._broker_for(destination).sender(destination))

    def service_bus(self) -> "ServiceBus":
        from .service_bus import ServiceBus

        self._service_bus = self._service_bus or ServiceBus(self._namespaces[0], self._resolve)
        return self._service_bus

    def event_hubs(self) -> "EventHubs":
        from .event_hubs import EventHubs

        self._event_hubs = self._event_hubs or EventHubs(self._namespaces[1], self._resolve)
        return self._event_hubs

    async def close(self) -> None:
        """Close the clients and credentials that the senders share. The caller must close the senders first."""
        for broker in (self._service_bus, self._event_hubs):
            if broker:
                await broker.close()

    def _broker_for(self, destination: Destination) -> "ServiceBus | EventHubs":
        return self.event_hubs() if destination.kind is DestinationKind.EVENT_HUB else self.service_bus()


class _LazySender:
    """A `Sender` that imports the SDK and creates the real sender on the first send."""

    def __init__(self, module: str, make: Callable[[], Sender]) -> None:
        self._module = module
        self._make = make
        self._sender: Sender | None = None

    async def send(self, messages: Sequence[Outgoing]) -> Sequence[Outgoing]:
        if self._sender is None:  # import in a thread, so that other functions on this event loop keep running
            await asyncio.to_thread(import_module, self._module, __package__)
        self._sender = self._sender or self._make()
        return await self._sender.send(messages)

    async def close(self) -> None:
        if self._sender:
            await self._sender.close()
