"""Names, clients and message encoding of Storage queues, for the trigger and the output binding."""

import base64
import re
from contextlib import suppress

from azure.core.exceptions import ResourceExistsError, ResourceNotFoundError
from azure.storage.queue.aio import QueueClient

from .app_settings import AppSettings
from .errors import HostError
from .storage import STORAGE, STORAGE_BACKOFF, STORAGE_DEADLINE, storage_connection

_NAME = re.compile(r"(?=.{3,63}\Z)[a-z0-9]+(-[a-z0-9]+)*")
_POISON = "-poison"


def is_queue_name(name: str) -> bool:
    """Whether the service accepts the name. The extension converts a binding's name to lower case first."""
    return bool(_NAME.fullmatch(name))


def poison_queue_name(name: str) -> str | None:
    """A poison queue has no poison queue, and neither has a queue whose name leaves no room for the suffix."""
    return name + _POISON if is_queue_name(name + _POISON) and not name.endswith(_POISON) else None


def queue_client(settings: AppSettings, connection: str, name: str) -> QueueClient:
    """A client that does no encoding; close it after use. Raises HostError for an unusable connection setting."""
    connection = connection or STORAGE
    text = storage_connection(settings, f"the queue {name}", connection)
    try:
        return QueueClient.from_connection_string(
            text,
            name,
            connection_timeout=STORAGE_DEADLINE,
            read_timeout=STORAGE_DEADLINE,
            initial_backoff=STORAGE_BACKOFF,
            retry_total=1,
        )
    except ValueError as error:
        raise HostError(f"the app setting {connection} is no storage connection string: {error}") from error


async def add_message(queue: QueueClient, text: str) -> None:
    """Send the text, and create the queue if it is missing. Raises the SDK's errors."""
    try:
        await queue.send_message(text)
    except ResourceNotFoundError:
        with suppress(ResourceExistsError):
            await queue.create_queue()
        await queue.send_message(text)


def encoded(body: bytes, *, use_base64: bool) -> str:
    """The text that is stored for a body."""
    return base64.b64encode(body).decode() if use_base64 else body.decode(errors="replace")


def decoded(text: str, *, use_base64: bool) -> bytes:
    """The body in a stored text. Raises ValueError for invalid base64; like .NET, it ignores white space."""
    return base64.b64decode(re.sub(r"[ \t\r\n]", "", text), validate=True) if use_base64 else text.encode()
