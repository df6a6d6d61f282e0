"""Pages of one range of a change feed, latest versions, in the order of writing."""

import base64
import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from azure.cosmos.aio import ContainerProxy


@dataclass(frozen=True, slots=True)
class Page:
    """What one request brought."""

    # Empty when nothing is new.
    documents: list[dict[str, Any]]
    # Where the next page begins: the service's etag, as production's leases keep it.
    continuation: str


class Feed:
    """Reads one monitored container."""

    def __init__(self, container: ContainerProxy, rid: str, max_items: int | None, *, from_beginning: bool) -> None:
        self._container = container
        self._rid = rid
        self._max_items = max_items
        # "Now" is the time of the first read, whereas newer .NET SDKs start a second before startup.
        self._start = "Beginning" if from_beginning else "Now"

    async def page(self, feed_range: Mapping[str, Any], continuation: str | None) -> Page:
        """The page after the continuation; without one the first page, or none of what is there already.

        Raises the SDK's errors.
        """
        seen: dict[str, str] = {}

        def keep(headers: Mapping[str, Any], _body: object) -> None:
            seen["etag"] = str(headers["etag"])

        where: dict[str, Any] = {"feed_range": dict(feed_range), "start_time": self._start}
        if continuation is not None:
            where = {"continuation": _sdk_token(self._rid, feed_range, continuation)}
        if self._max_items is not None:
            where["max_item_count"] = self._max_items
        pages = self._container.query_items_change_feed(response_hook=keep, **where).by_page()
        try:
            documents = [document async for document in await anext(pages)]
        except StopAsyncIteration:
            documents = []
        return Page(documents, seen["etag"])


def _sdk_token(rid: str, feed_range: Mapping[str, Any], etag: str) -> str:
    """The Python SDK's continuation token (its change feed state, version 2) around the service's etag."""
    bounds = dict(feed_range["Range"])
    state = {
        "v": "v2",
        "containerRid": rid,
        "mode": "LatestVersion",
        "startFrom": {"Type": "Beginning"},
        "continuation": {
            "v": "v2",
            "rid": rid,
            "continuation": [{"token": etag, "range": bounds}],
            "Range": bounds,
        },
    }
    return base64.b64encode(json.dumps(state).encode()).decode()
