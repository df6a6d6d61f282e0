"""The broker as one thing to start and stop."""

from collections.abc import Mapping
from typing import Any

from aiohttp import web

from ..broker import Clock, Service
from .administration import administration
from .broker import Broker
from .topology import parse_topology


class ServiceBus(Service):
    """A running broker. Use `serving`."""

    @staticmethod
    def make_broker(topology: Mapping[str, Any], clock: Clock) -> Broker:
        return Broker(parse_topology(topology), clock)

    def administration(self) -> web.Application:
        assert isinstance(self._broker, Broker)  # noqa: S101 - made above
        broker = self._broker
        return administration(lambda: broker.topology)
