"""Lists and opens the files of messages for the `replay` command, on this machine or in the app's storage account."""

import asyncio
import tempfile
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import BinaryIO

from azure.storage.blob.aio import ContainerClient

from ...app import Service
from ...parking.storage_account import list_blobs
from ..environment.services import Services
from ..errors import InvalidRequest
from .records import Damaged

_READ_SECONDS = 60
"""A blob download times out if it receives no data for this many seconds."""


@dataclass(frozen=True, slots=True)
class File:
    name: str
    """The local path, or `<container>/<blob>` for a blob."""
    size: int
    changed_at: datetime
    """When the file was last modified. No message in it can be newer."""
    open: Callable[[], AbstractAsyncContextManager[BinaryIO]]
    """Opens the file for reading. Raises `Damaged`, `InvalidRequest` or `ServiceUnavailable`."""


def files_at(place: Path) -> Sequence[File]:
    """List the file at `place`, or all files below that folder, sorted by path. Raises `InvalidRequest`."""

    def fail(error: OSError) -> None:
        raise error

    try:
        if not place.is_dir():
            return [_on_disk(place)]
        paths = sorted(folder / name for folder, _, names in place.walk(on_error=fail) for name in names)
        return [_on_disk(path) for path in paths if path.exists()]
    except OSError as error:
        raise InvalidRequest(f"Cannot read {error.filename}: {error.strerror}.") from error


async def blobs_at(services: Services, container: str, prefix: str) -> Sequence[File]:
    """List the blobs whose names start with `prefix`. Raises `InvalidRequest` or `ServiceUnavailable`."""
    if not container:
        raise InvalidRequest("The container is missing. Write blob:<container>/<prefix>.")
    async with services.calling(Service.STORAGE, container):
        clients = services.runtime.clients.storage(container)
        services.runtime.on_close(clients.close)
    download = partial(_downloaded, services, clients.container)
    return [
        File(f"{container}/{blob.name}", blob.size, blob.last_modified, partial(download, blob.name))
        async for blob in services.each(Service.STORAGE, list_blobs(clients.container, prefix))
    ]


def _on_disk(path: Path) -> File:
    about = path.stat()

    @asynccontextmanager
    async def opened() -> AsyncIterator[BinaryIO]:
        try:
            file = path.open("rb")
        except OSError as error:
            raise Damaged(f"Cannot open the file: {error.strerror}.") from error
        with file:
            yield file

    return File(path.as_posix(), about.st_size, datetime.fromtimestamp(about.st_mtime, UTC), opened)


@asynccontextmanager
async def _downloaded(services: Services, container: ContainerClient, name: str) -> AsyncIterator[BinaryIO]:
    """Download a blob to a temporary file, because an Event Hubs Capture file can be as large as 500 MB."""
    with tempfile.TemporaryFile() as file:
        async with services.calling(Service.STORAGE, name, timeout=None):
            download = await container.download_blob(name, read_timeout=_READ_SECONDS)
            async for chunk in download.chunks():
                try:
                    await asyncio.to_thread(file.write, chunk)
                except OSError as error:
                    raise InvalidRequest(f"Cannot write to {tempfile.gettempdir()}: {error.strerror}.") from error
        file.seek(0)
        yield file
