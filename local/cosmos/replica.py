"""A replica that lags on demand, as far as the consistency level allows ("Consistency levels in Azure Cosmos DB")."""

import sqlite3

from .clock import Clock
from .container import Container
from .errors import CosmosError
from .exchange import Exchange
from .item_routes import check_session
from .store import Store

ACCOUNT_LEVELS = ("Session", "Strong")


class Replica:
    """While paused, it serves every read and query whose session token does not ask for a later write."""

    def __init__(self, primary: Store, clock: Clock) -> None:
        self._primary = primary
        self._clock = clock
        self._snapshot: tuple[sqlite3.Connection, Store] | None = None
        self.consistency = "Session"
        """The account's default consistency level, one of `ACCOUNT_LEVELS`."""

    def pause(self) -> None:
        """Catch up, then stop replicating."""
        self.resume()
        connection = self._primary.snapshot()
        self._snapshot = connection, Store(connection, self._clock)

    def resume(self) -> None:
        """Serve all reads from the primary again."""
        if self._snapshot:
            self._snapshot[0].close()
        self._snapshot = None

    def needs_quorum(self, exchange: Exchange) -> bool:
        """Whether the read's level makes it ask two replicas. A request's own level replaces the account's."""
        level = exchange.headers.get("x-ms-consistency-level", self.consistency)
        return level in ("Strong", "BoundedStaleness")

    def serving(self, exchange: Exchange, container: Container) -> Store:
        """The copy of the data that responds to a read."""
        if self._snapshot is None or self.needs_quorum(exchange):
            return self._primary
        _, stale = self._snapshot
        if all(known.rid != container.rid for known in stale.catalog.containers()):
            return self._primary
        try:
            check_session(stale, exchange, container)
        except CosmosError:
            return self._primary
        return stale
