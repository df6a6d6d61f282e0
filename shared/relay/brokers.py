"""The brokers that the app sends to.

With their SDKs come two hundred modules, and only who sends needs them: a relay, or an operator. On a plan that scales
each function by itself most instances never send, so the first message that is sent imports them.
"""

import asyncio
from collections.abc import Callable, Sequence
from importlib import import_module
from typing import TYPE_CHECKING

from ..idempotency import Destination, DestinationKind, Outgoing
from .namespace import Namespace
from .sender import Sender

if TYPE_CHECKING:
    from .event_hubs import EventHubs
    from .service_bus import ServiceBus


class Brokers:
    """A namespace of queues and topics, and one of event hubs."""

    def __init__(self, service_bus: Callable[[], Namespace], event_hubs: Callable[[], Namespace]) -> None:
        """Each is asked when the first message is to be sent there; what it raises is raised then."""
        self._namespaces = service_bus, event_hubs
        self._service_bus: ServiceBus | None = None
        self._event_hubs: EventHubs | None = None

    def sender(self, destination: Destination) -> Sender:
        """The connection to a destination. Nothing is opened yet."""
        module = ".event_hubs" if destination.kind is DestinationKind.EVENT_HUB else ".service_bus"
        return _LateSender(module, lambda: self._of(destination).sender(destination))

    def service_bus(self) -> "ServiceBus":
        """The namespace of queues and topics."""
        from .service_bus import ServiceBus

        self._service_bus = self._service_bus or ServiceBus(self._namespaces[0])
        return self._service_bus

    def event_hubs(self) -> "EventHubs":
        """The namespace of event hubs."""
        from .event_hubs import EventHubs

        self._event_hubs = self._event_hubs or EventHubs(self._namespaces[1])
        return self._event_hubs

    async def close(self) -> None:
        """Give back what senders share, once they are closed."""
        for broker in (self._service_bus, self._event_hubs):
            if broker:
                await broker.close()

    def _of(self, destination: Destination) -> "ServiceBus | EventHubs":
        return self.event_hubs() if destination.kind is DestinationKind.EVENT_HUB else self.service_bus()


class _LateSender:
    """A `Sender` that is made by its first message."""

    def __init__(self, module: str, make: Callable[[], Sender]) -> None:
        self._module = module
        self._make = make
        self._sender: Sender | None = None

    async def send(self, messages: Sequence[Outgoing]) -> Sequence[Outgoing]:
        """As `Sender.send`."""
        if self._sender is None:  # importing an SDK would block the consumers on this event loop
            await asyncio.to_thread(import_module, self._module, __package__)
        self._sender = self._sender or self._make()
        return await self._sender.send(messages)

    async def close(self) -> None:
        """As `Sender.close`."""
        if self._sender:
            await self._sender.close()
