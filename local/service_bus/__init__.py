"""A local stand-in for Azure Service Bus, on the engine in `local.amqp`.

`queue`, `sessions`, `topic` and `entrance` hold the rules and know no sockets, `filters` decides what a subscription
wants; `receivers`, `session_receivers`, `senders` and `management` are what clients reach them by; `broker` says which
AMQP links lead where; `service` runs it all, and `python -m local.service_bus` runs it alone. local/README.md tells
where it is not like the real service.

These details are unconfirmed in Azure: the 324 KB that a receiving link announces, the responses to an overlong id and
to scheduling a duplicate, and that a message's creation and expiry times are rewritten when the entity changes its time
to live.
"""

from ..broker import Clock, TopologyError
from .service import ServiceBus

__all__ = ["Clock", "ServiceBus", "TopologyError"]
