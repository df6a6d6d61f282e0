"""An HTTP client that places orders."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Self

import aiohttp

from shared.idempotency import Delivery
from shared.retail.orders import new_order_id
from tests.support.http_requests import form

from .desk import Desk

ONE_ORDER = {"order": 1, "order-line": 2}
"""The number of documents of each type that the order in `form()` creates."""


@dataclass(frozen=True, slots=True)
class Response:
    status: int
    headers: dict[str, str]
    body: bytes


@dataclass(frozen=True, slots=True)
class Client:
    """Places orders over HTTP. Create it with `Client.at`."""

    session: aiohttp.ClientSession
    desk: Desk

    @classmethod
    @asynccontextmanager
    async def at(cls, desk: Desk) -> AsyncIterator[Self]:
        async with aiohttp.ClientSession(desk.host.url) as session:
            yield cls(session, desk)

    async def order(self, key: str, body: bytes | None = None) -> Response:
        headers = {"Idempotency-Key": f'"{key}"', "Content-Type": "application/json"}
        async with self.session.post("/api/orders", data=body or form(), headers=headers) as response:
            return Response(response.status, dict(response.headers), await response.read())

    async def document_counts(self, key: str) -> dict[str, int]:
        """Count the order and order line documents that were created for this idempotency key."""
        found = await self.desk.documents("orders", partition_of(key))
        return {kind: len(those) for kind, those in found.items() if kind in ONE_ORDER}


def partition_of(key: str) -> str:
    """Return the id of the order that a request with this idempotency key creates.

    The id also depends on the caller, which is "anonymous" because local requests need no function key.
    """
    return new_order_id(Delivery(source="http/orders/anonymous", message_id=key, body=b""))
