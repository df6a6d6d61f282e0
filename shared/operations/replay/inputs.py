"""Finds the consumer, the files and their readers for a replay. All functions raise `InvalidRequest`."""

from collections.abc import Sequence
from pathlib import Path
from typing import Any

from ...app import Service
from ...transports.event_hubs import StreamConsumer
from ...transports.service_bus import QueueConsumer, SubscriptionConsumer
from ..errors import InvalidRequest
from ..services import Services
from .capture import SUFFIX as CAPTURE
from .capture import CaptureReader, Window
from .files import BLOBS, File, blobs_at, files_at
from .lines import SUFFIX as LINES
from .lines import LineReader
from .records import Read

type Messages = StreamConsumer[Any] | QueueConsumer[Any] | SubscriptionConsumer[Any]


def consumer_named(services: Services, name: str) -> Messages:
    declared = services.consumers.get(name)
    if not isinstance(declared, QueueConsumer | SubscriptionConsumer | StreamConsumer):
        raise InvalidRequest(f"The app has no queue, subscription or event hub consumer named {name!r}.")
    return declared


async def files_in(services: Services, place: str) -> Sequence[File]:
    if not place.startswith(BLOBS):
        return files_at(Path(place))
    container, _, prefix = place.removeprefix(BLOBS).partition("/")
    async with services.calling(Service.STORAGE, container, timeout=None):
        clients = services.runtime.clients.storage(container)
        services.runtime.on_close(clients.close)
        return await blobs_at(clients.container, prefix)


def reader_of(name: str, declared: Messages) -> Read:
    """What reads a file of this name for a consumer. Raises `InvalidRequest` where nothing does."""
    if name.endswith(LINES):
        source = declared.hub if isinstance(declared, StreamConsumer) else declared.source
        return LineReader(source, declared.consumer.max_body_bytes)
    if not name.endswith(CAPTURE) or not isinstance(declared, StreamConsumer):
        raise InvalidRequest(f"{name}: {declared.consumer.name} reads {LINES}, and {CAPTURE} if it reads an event hub.")
    window = Window.of(name)
    if window and window.hub != declared.hub:
        raise InvalidRequest(f"{name} was captured from {window.hub}; {declared.consumer.name} reads {declared.hub}.")
    return CaptureReader(declared)
