"""Implements a Cosmos DB persistence layer for Powertools for AWS Lambda, modelled on its own DynamoDB layer.

Each idempotency key has one Cosmos DB item. The item is created with the status INPROGRESS and replaced when the
function returns.
"""

import time
from dataclasses import dataclass, field
from typing import Any

from aws_lambda_powertools.utilities.idempotency import IdempotencyConfig, idempotent_function
from aws_lambda_powertools.utilities.idempotency.exceptions import (
    IdempotencyItemAlreadyExistsError,
    IdempotencyItemNotFoundError,
)
from aws_lambda_powertools.utilities.idempotency.persistence.base import BasePersistenceLayer
from aws_lambda_powertools.utilities.idempotency.persistence.datarecord import STATUS_CONSTANTS, DataRecord
from azure.core import MatchConditions
from azure.cosmos import ContainerProxy
from azure.cosmos.exceptions import (
    CosmosAccessConditionFailedError,
    CosmosResourceExistsError,
    CosmosResourceNotFoundError,
)

from shared.idempotency import Delivery

from ..messages import DAY
from .order import CACHE_SIZE, document_of


class CosmosPersistenceLayer(BasePersistenceLayer):
    """Stores Powertools' record for each idempotency key in its own partition of the orders container."""

    def __init__(self, container: ContainerProxy) -> None:
        super().__init__()
        self.container = container

    def _get_record(self, idempotency_key: str) -> DataRecord:
        return _record(self._read(idempotency_key))

    def _put_record(self, data_record: DataRecord) -> None:
        item = self._item(data_record)
        try:
            self.container.create_item(item)
            return
        except CosmosResourceExistsError:
            found = self._read(data_record.idempotency_key)
        existing = _record(found)
        if not (existing.is_expired or _has_timed_out(existing)):
            self._validate_payload(data_record, existing)
            self._save_to_cache(existing)
            raise IdempotencyItemAlreadyExistsError(old_data_record=existing)
        try:
            self.container.replace_item(
                item["id"], item, etag=found["_etag"], match_condition=MatchConditions.IfNotModified
            )
        except CosmosAccessConditionFailedError:
            raise IdempotencyItemAlreadyExistsError from None  # another consumer changed the record first

    def _update_record(self, data_record: DataRecord) -> None:
        self.container.upsert_item(self._item(data_record))

    def _delete_record(self, data_record: DataRecord) -> None:
        item_id = _id(data_record.idempotency_key)
        self.container.delete_item(item_id, item_id)

    def _read(self, key: str) -> dict[str, Any]:
        try:
            return self.container.read_item(_id(key), _id(key))
        except CosmosResourceNotFoundError as error:
            raise IdempotencyItemNotFoundError from error

    def _item(self, record: DataRecord) -> dict[str, Any]:
        return {
            "id": _id(record.idempotency_key),
            "orderId": _id(record.idempotency_key),
            "key": record.idempotency_key,
            "status": record.status,
            "expiration": record.expiry_timestamp,
            "in_progress_expiration": record.in_progress_expiry_timestamp,
            "data": record.response_data,
            "validation": record.payload_hash,
            "ttl": self.expires_after_seconds,
        }


def _record(item: dict[str, Any]) -> DataRecord:
    return DataRecord(
        idempotency_key=item["key"],
        status=item["status"],
        expiry_timestamp=item["expiration"],
        in_progress_expiry_timestamp=item["in_progress_expiration"],
        response_data=item["data"],
        payload_hash=item["validation"],
    )


def _has_timed_out(record: DataRecord) -> bool:
    """Whether the record is still in progress after the deadline of the invocation that created it."""
    until = record.in_progress_expiry_timestamp
    return record.status == STATUS_CONSTANTS["INPROGRESS"] and until is not None and until < time.time() * 1000


def _id(key: str) -> str:
    """Replace `#`, which Cosmos DB does not allow in an id."""
    return key.replace("#", ":")


class LambdaContext:
    """A fake Lambda context. Powertools reads only the remaining time from it."""

    def get_remaining_time_in_millis(self) -> int:
        return 60_000


@dataclass(slots=True)
class Powertools:
    """Processes orders with Powertools' `idempotent_function` decorator."""

    container: ContainerProxy
    place: Any = field(init=False)

    def __post_init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        """Apply Powertools' decorator again with a new configuration, so that its in-process cache is empty."""
        config = IdempotencyConfig(
            event_key_jmespath="messageId",
            payload_validation_jmespath="body",
            raise_on_no_idempotency_key=True,
            expires_after_seconds=DAY.seconds,
            use_local_cache=True,
            local_cache_max_items=CACHE_SIZE,
            lambda_context=LambdaContext(),
        )
        self.place = idempotent_function(
            self._place,
            data_keyword_argument="record",
            persistence_store=CosmosPersistenceLayer(self.container),
            config=config,
        )

    def consume(self, delivery: Delivery) -> None:
        self.place(record={"messageId": delivery.message_id, "body": delivery.body.decode()}, delivery=delivery)

    # Powertools reads the idempotency key and the payload from the `record` argument.
    def _place(self, record: dict[str, Any], delivery: Delivery) -> dict[str, str]:  # noqa: ARG002
        document = document_of(delivery)
        self.container.create_item(document)
        return {"orderId": document["orderId"]}
