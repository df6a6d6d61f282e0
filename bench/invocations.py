"""Builds what the host passes to the worker for new messages, so that a benchmark needs no broker."""

import itertools
import json
import uuid
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from local.host.wire import NO_RETRIES, RetryContext, TypedData

CENTS = 100
"""The amount of every deposit."""
_LOCK = timedelta(minutes=5)
_RETRIES_FOREVER = RetryContext(0, -1)
_sequence_numbers = itertools.count(1)


@dataclass(frozen=True, slots=True)
class Invocation:
    """The arguments of `WorkerProcess.invoke` that follow the function."""

    parameter: str
    value: TypedData
    metadata: dict[str, TypedData]
    retry: RetryContext = NO_RETRIES


def _json(value: object) -> TypedData:
    return TypedData(json=json.dumps(value))


def _utc(after: timedelta = timedelta()) -> str:
    """Return the time as the host writes a `DateTime`, which has no offset."""
    return (datetime.now(UTC) + after).replace(tzinfo=None).isoformat()


def _deposit(account: str) -> bytes:
    return json.dumps({"deposit_id": uuid.uuid4().hex, "account_id": account, "cents": CENTS}).encode()


def queue_deposit(accounts: Sequence[str]) -> Invocation:
    """Return a Service Bus message with a deposit for the only account in `accounts`."""
    [account] = accounts
    metadata = {
        "MessageId": TypedData(string=uuid.uuid4().hex),
        "LockToken": TypedData(string=str(uuid.uuid4())),
        "DeliveryCount": _json(1),
        "SequenceNumber": _json(next(_sequence_numbers)),
        "EnqueuedTimeUtc": _json(_utc()),
        "EnqueuedTime": _json(f"{_utc()}+00:00"),
        "ExpiresAtUtc": _json(_utc(_LOCK)),
        "ExpiresAt": _json(f"{_utc(_LOCK)}+00:00"),
        "ApplicationProperties": _json({}),
        "UserProperties": _json({}),
    }
    return Invocation("message", TypedData(binary=_deposit(account)), metadata)


def hub_deposits(accounts: Sequence[str]) -> Invocation:
    """Return an Event Hubs batch with a deposit for each entry of `accounts`."""
    now = _utc()
    numbers = tuple(itertools.islice(_sequence_numbers, len(accounts)))
    offsets = TypedData(strings=tuple(str(number) for number in numbers))
    partition = {
        "FullyQualifiedNamespace": "localhost",
        "EventHubName": "deposits",
        "ConsumerGroup": "$Default",
        "PartitionId": "0",
    }
    system_properties = [
        {
            "message-id": uuid.uuid4().hex,
            "x-opt-sequence-number": number,
            "x-opt-offset": str(number),
            "x-opt-enqueued-time": f"{now}+00:00",
            "SequenceNumber": number,
            "Offset": number,
            "PartitionKey": None,
            "EnqueuedTimeUtc": now,
        }
        for number in numbers
    ]

    metadata = {
        "TriggerPartitionContext": _json(partition),
        "PartitionContext": _json(partition),
        "PartitionKeyArray": TypedData(strings=()),
        "OffsetArray": offsets,
        "OffsetStringArray": offsets,
        "SequenceNumberArray": TypedData(integers=numbers),
        "EnqueuedTimeUtcArray": _json([now] * len(numbers)),
        "PropertiesArray": _json([{}] * len(numbers)),
        "SystemPropertiesArray": _json(system_properties),
    }
    bodies = TypedData(binaries=tuple(_deposit(account) for account in accounts))
    return Invocation("events", bodies, metadata, _RETRIES_FOREVER)


def invoice(invoice_ids: Sequence[str]) -> Invocation:
    """Return a Storage queue message for the only invoice in `invoice_ids`."""
    [invoice_id] = invoice_ids
    body = TypedData(string=json.dumps({"invoiceId": invoice_id}))
    metadata = {
        "QueueTrigger": body,
        "Id": TypedData(string=str(uuid.uuid4())),
        "PopReceipt": TypedData(string=uuid.uuid4().hex),
        "DequeueCount": _json(1),
        "InsertionTime": _json(f"{_utc()}+00:00"),
        "ExpirationTime": _json(f"{_utc(_LOCK)}+00:00"),
        "NextVisibleTime": _json(f"{_utc(_LOCK)}+00:00"),
    }
    return Invocation("message", body, metadata)
