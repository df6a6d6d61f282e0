"""Connects to a Storage queue, peeks at it, and sends messages in the encoding that the Functions host expects."""

import base64
import re
from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime

from azure.core.exceptions import AzureError, ResourceNotFoundError
from azure.storage.queue import QueueMessage
from azure.storage.queue.aio import QueueClient

from ...app import Service
from ...host_rules.app_settings import connection_settings
from ...idempotency import Outgoing, TransientFailure
from ...network.http_client import SdkSession
from ...parking.storage_account import API_VERSION
from ..errors import InvalidRequest, ServiceUnavailable, first_line
from ..times import LATEST
from .services import Services

_MAX_PEEKED = 32
"""The most messages that a Storage queue shows."""
_MAX_BYTES = 64 * 1024
_NOT_IN_XML = re.compile("[\x00-\x08\x0b\x0c\x0e-\x1f\ud800-\udfff\ufffe\uffff]")


def queue_client(broker: Services, name: str) -> QueueClient:
    clients = broker.runtime.clients
    name = clients.resolve(name).lower()
    connection = connection_settings(broker.target.settings, broker.runtime.declarations.connections.storage)
    url = connection.get("__queueserviceuri")
    try:
        settings = clients.storage_settings("Queue")
    except TransientFailure:
        if not url:
            raise
        # A trigger's connection may name only the queue endpoint.
        return QueueClient(url, name, broker.operator, api_version=API_VERSION, session=SdkSession(), retry_total=0)
    if settings.connection_string:
        text = settings.connection_string.get_secret_value()
        return QueueClient.from_connection_string(
            text, name, api_version=API_VERSION, session=SdkSession(), retry_total=0
        )
    url = url or broker.storage.table.url.replace(".table.", ".queue.", 1)
    return QueueClient(url, name, broker.credential, api_version=API_VERSION, session=SdkSession(), retry_total=0)


async def peek_storage_queue(broker: Services, name: str) -> tuple[list[QueueMessage], int]:
    """Return the first visible messages, and the number of all messages.

    A missing queue counts as empty. The host creates a poison queue on first use, but never a trigger's queue.
    """
    async with broker.calling(Service.STORAGE, name), queue_client(broker, name) as queue:
        with suppress(ResourceNotFoundError):
            count = (await queue.get_queue_properties()).approximate_message_count or 0
            messages = await queue.peek_messages(_MAX_PEEKED)
            return messages, max(count, len(messages))
    return [], 0


def expiry_of(message: QueueMessage) -> datetime | None:
    """The service gives a message that never expires a date in the year 9999."""
    expiry = message.expires_on
    return expiry if expiry and expiry.year < LATEST.year else None


class StorageQueueSender:
    """A `Sender` of bodies only. A Storage queue assigns each message's id, and has no properties."""

    def __init__(self, client: QueueClient, *, uses_base64: bool) -> None:
        self._base64 = uses_base64
        self._client = client

    async def send(self, messages: Sequence[Outgoing]) -> Sequence[Outgoing]:
        """Send the first message. Raises `InvalidRequest` or `ServiceUnavailable`."""
        try:
            await self._client.send_message(stored_text(messages[0].body, uses_base64=self._base64))
        except AzureError as error:
            raise ServiceUnavailable(f"The Storage queue failed: {first_line(error)}. Check its connection.") from error
        return messages[:1]

    async def close(self) -> None:
        await self._client.close()


def stored_text(body: bytes, *, uses_base64: bool) -> str:
    """Encode a body as the host expects it. Raises `InvalidRequest` if a Storage queue cannot take it."""
    stored = base64.b64encode(body) if uses_base64 else body
    if len(stored) > _MAX_BYTES:
        limit = "48 KiB before base64 encoding" if uses_base64 else "64 KiB"
        raise InvalidRequest(f"The message has {len(body):,} bytes, but a Storage queue takes at most {limit}.")
    text = stored.decode(errors="surrogateescape")
    if _NOT_IN_XML.search(text):
        raise InvalidRequest(
            'host.json sets messageEncoding to "none", so the message must be UTF-8 without control characters.'
        )
    return text
