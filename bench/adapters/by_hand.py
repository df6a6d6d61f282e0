"""Implements three ways to deduplicate without a library. Only the transactional batch is safe against crashes."""

from dataclasses import dataclass
from http import HTTPStatus
from typing import Any

from azure.cosmos.aio import ContainerProxy
from azure.cosmos.exceptions import CosmosBatchOperationError, CosmosResourceExistsError, CosmosResourceNotFoundError

from shared.idempotency import Delivery
from shared.retail.orders import order_id_of

from ..messages import DAY
from .order import document_of


@dataclass(frozen=True, slots=True)
class ByHand:
    container: ContainerProxy

    async def transactional_batch(self, delivery: Delivery) -> None:
        """Create the marker and the document atomically. If the marker already exists, the message is a duplicate.

        A redelivered message has usually been committed already, so its marker is read first. If the marker exists,
        no batch is sent.
        """
        order_id = order_id_of(delivery)
        if delivery.attempt > 1 and await self._has_marker(order_id):
            return
        batch = [("create", (_marker(order_id),)), ("create", (document_of(delivery),))]
        try:
            await self.container.execute_item_batch(batch, order_id)
        except CosmosBatchOperationError as error:
            if (error.error_index, error.status_code) != (0, HTTPStatus.CONFLICT):
                raise

    async def read_then_write(self, delivery: Delivery) -> None:
        """If no marker exists, write the document, then the marker. Two concurrent copies can both be processed."""
        order_id = order_id_of(delivery)
        if not await self._has_marker(order_id):
            await self.container.create_item(document_of(delivery))
            await self.container.create_item(_marker(order_id))

    async def create_then_write(self, delivery: Delivery) -> None:
        """Write the marker, then the document. A crash between them loses the message."""
        try:
            await self.container.create_item(_marker(order_id_of(delivery)))
        except CosmosResourceExistsError:
            return
        await self.container.create_item(document_of(delivery))

    async def _has_marker(self, order_id: str) -> bool:
        try:
            await self.container.read_item(f"marker-{order_id}", order_id)
        except CosmosResourceNotFoundError:
            return False
        return True


def _marker(order_id: str) -> dict[str, Any]:
    return {"id": f"marker-{order_id}", "orderId": order_id, "ttl": DAY.seconds}
