"""Builds `Outgoing` messages for tests of the Service Bus and Event Hubs senders."""

from typing import Any

from shared.idempotency import Outgoing


def outgoing(message_id: str = "1", body: bytes = b"{}", **changes: Any) -> Outgoing:
    """Build a message whose optional fields are empty unless `changes` sets them."""
    parts: dict[str, Any] = dict.fromkeys(
        ("subject", "content_type", "session_id", "partition_key", "correlation_id", "due")
    )
    return Outgoing(message_id=message_id, body=body, **parts | {"properties": {}} | changes)
