"""A local stand-in for Azure Service Bus, on the engine in `local.amqp`.

`queue`, `sessions`, `topic` and `entrance` hold the rules and know no sockets, `filters` decides what a subscription
wants; `receivers`, `session_receivers`, `senders` and `management` are what clients reach them by; `broker` says which
AMQP links lead where; `service` runs it all, and `python -m local.service_bus` runs it alone. local/README.md tells
where it is not like the real service.
"""

from ..broker import Clock, TopologyError
from .service import ServiceBus

__all__ = ["Clock", "ServiceBus", "TopologyError"]
