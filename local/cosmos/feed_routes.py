"""The change feed of latest versions ("Change feed in Azure Cosmos DB"): each item's last change, by LSN.

A feed with a start time does not begin with an empty page, and azure-cosmos 4.17.1 cannot resume such a feed.
"""

import email.utils
import itertools
import operator
import random

from . import charges
from .account_routes import feed
from .container import Container
from .errors import bad_request, not_modified, not_supported
from .exchange import Exchange, Reply
from .item_routes import check_session
from .items import Scope
from .pages import MAX_BYTES
from .query_routes import page_size, scope_of
from .store import Store

_FROM_NOW = "*"


class FeedRoutes:
    """GET …/docs with `A-IM: Incremental Feed`."""

    def __init__(self, store: Store, seed: int) -> None:
        """`seed` decides the order of documents inside a transaction."""
        self._store = store
        self._seed = seed

    def changes(self, exchange: Exchange, container: Container) -> Reply:
        """Changes after the LSN in If-None-Match, or 304; the etag of either answer is where to go on."""
        if "incremental" not in exchange.headers["A-IM"].lower():
            raise not_supported("The change feed mode of all versions and deletes")
        check_session(self._store, exchange, container)
        scope = scope_of(exchange, container)
        range_id = self._range_of(container, scope)
        position = self._store.position(container, range_id)
        after = _after(exchange, position.lsn)
        within = Scope(scope.partition_key, range_id, scope.low, scope.high)
        texts, reached = self._page(container, within, after, _since(exchange), page_size(exchange))
        exchange.stamp(container, position)
        exchange.answer_headers["etag"] = f'"{position.lsn if reached is None else reached}"'
        if not texts:
            raise not_modified()
        exchange.charge = charges.query(sum(map(len, texts)))
        return feed(exchange, container.rid, "Documents", texts)

    def _page(
        self, container: Container, scope: Scope, after: int, since: float, most: int
    ) -> tuple[list[str], int | None]:
        """A page, and the LSN it ends with if there is more. It outgrows `most` only where one transaction does."""
        page: list[str] = []
        size, reached = 0, after
        changes = self._store.items.changes(container, scope, after, since)
        for lsn, written in itertools.groupby(changes, operator.attrgetter("lsn")):
            texts = [item.rendered(container, with_lsn=True) for item in written]
            size += sum(map(len, texts))
            if page and (len(page) + len(texts) > most or size > MAX_BYTES):
                return page, reached
            # The service promises nothing of the order inside a transaction, so nobody shall find one here.
            random.Random(f"{self._seed} {container.path} {scope.range_id} {lsn}").shuffle(texts)  # noqa: S311
            page += texts
            reached = lsn
        return page, None

    @staticmethod
    def _range_of(container: Container, scope: Scope) -> str:
        if scope.range_id is not None:
            return scope.range_id
        if scope.partition_key is not None:
            return container.range_of(scope.partition_key).id
        if scope.low is not None:
            return next(one.id for one in container.ranges if one.low <= scope.low < one.high)
        return container.ranges[0].id


def _after(exchange: Exchange, now: int) -> int:
    etag = exchange.headers.get("if-none-match")
    if etag is None:
        return 0
    if etag == _FROM_NOW:
        return now
    digits = etag.strip('"')
    if not digits.isdecimal():
        raise bad_request("The change feed's If-None-Match is no etag of a change feed.")
    return int(digits)


def _since(exchange: Exchange) -> float:
    date = exchange.headers.get("if-modified-since")
    if date is None:
        return 0.0
    try:
        return email.utils.parsedate_to_datetime(date).timestamp()
    except ValueError:
        raise bad_request("The change feed's If-Modified-Since is no date.") from None
