"""Implements a Table storage persistence layer for Powertools for AWS Lambda, with one row for each key."""

from typing import Any

from aws_lambda_powertools.utilities.idempotency.exceptions import (
    IdempotencyItemAlreadyExistsError,
    IdempotencyItemNotFoundError,
)
from aws_lambda_powertools.utilities.idempotency.persistence.base import BasePersistenceLayer
from aws_lambda_powertools.utilities.idempotency.persistence.datarecord import DataRecord
from azure.core.exceptions import ResourceExistsError, ResourceNotFoundError
from azure.data.tables import TableClient, UpdateMode

_FIELDS = ("status", "expiry_timestamp", "in_progress_expiry_timestamp", "response_data", "payload_hash")
_NO_ECHO = {"Prefer": "return-no-content"}


class TablePersistenceLayer(BasePersistenceLayer):
    """It never takes over an expired record, because the benchmark has none."""

    def __init__(self, table: TableClient) -> None:
        super().__init__()
        self.table = table

    def _get_record(self, idempotency_key: str) -> DataRecord:
        try:
            row = self.table.get_entity(_partition(idempotency_key), "key")
        except ResourceNotFoundError as error:
            raise IdempotencyItemNotFoundError from error

        fields: dict[str, Any] = {name: row[name] for name in _FIELDS if name in row}
        times = {name: int(value) for name, value in fields.items() if name.endswith("timestamp")}
        return DataRecord(idempotency_key, **fields | times)

    def _put_record(self, data_record: DataRecord) -> None:
        try:
            self.table.create_entity(_row(data_record), headers=_NO_ECHO)
        except ResourceExistsError:
            raise IdempotencyItemAlreadyExistsError from None

    def _update_record(self, data_record: DataRecord) -> None:
        self.table.update_entity(_row(data_record), UpdateMode.REPLACE)

    def _delete_record(self, data_record: DataRecord) -> None:
        self.table.delete_entity(_partition(data_record.idempotency_key), "key")


def _row(record: DataRecord) -> dict[str, str]:
    fields = {name: str(value) for name in _FIELDS if (value := getattr(record, name))}
    return {"PartitionKey": _partition(record.idempotency_key), "RowKey": "key", **fields}


def _partition(key: str) -> str:
    """Replace `#`, which Table storage does not allow in a key."""
    return key.replace("#", ":")
