"""A local stand-in for Azure Event Hubs, on the engine in `local.amqp`.

`partition`, `selector`, `ownership` and `hashing` hold the rules and know no sockets; `broker` says which AMQP links
lead where; `service` runs it all, and `python -m local.event_hubs` runs it alone. local/README.md lists where it is not
like the real service.

These details are unconfirmed in Azure: the 1,028 KB that a receiving link announces, the node `<hub>/$management` that
the Go SDK uses, a `georeplication_factor` of 1, and that `>= @latest` equals `> @latest`. So are the properties of a
partition that is unused, or whose events have all expired.
"""

from ..broker import Clock, TopologyError
from .service import EventHubs

__all__ = ["Clock", "EventHubs", "TopologyError"]
