"""Where recorded messages lie: files of this machine, or blobs of the app's storage account."""

import tempfile
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import BinaryIO

from azure.storage.blob.aio import ContainerClient

from . import capture, lines

BLOBS = "blob:"
"""What a place begins with that is a container and, behind a slash, the beginning of its blobs' names."""
SUFFIXES = (capture.SUFFIX, lines.SUFFIX)
_READ_SECONDS = 60
"""Without a byte of a blob for so long, somebody has to look."""


@dataclass(frozen=True, slots=True)
class File:
    """Something to read."""

    name: str
    """Its path, or the name of the blob with its container."""
    size: int
    """Bytes."""
    changed_at: datetime
    """Nothing in it is younger."""
    open: Callable[[], AbstractAsyncContextManager[BinaryIO]]
    """Its content, to be read from the beginning."""


def files_at(place: Path) -> Sequence[File]:
    """A file, or all files of a folder that can be read, by name. Raises `OSError` where there is none."""
    paths = sorted(path for path in place.rglob("*") if path.suffix in SUFFIXES) if place.is_dir() else [place]
    return [_on_disk(path) for path in paths]


async def blobs_at(container: ContainerClient, prefix: str) -> Sequence[File]:
    """All blobs that can be read and whose names begin so. Raises what the SDK raises."""
    return [
        File(
            f"{container.container_name}/{blob.name}",
            blob.size,
            blob.last_modified,
            lambda name=blob.name: _downloaded(container, name),  # type: ignore[misc]
        )
        async for blob in container.list_blobs(name_starts_with=prefix, timeout=_READ_SECONDS)
        if blob.name.endswith(SUFFIXES)
    ]


def _on_disk(path: Path) -> File:
    about = path.stat()

    @asynccontextmanager
    async def opened() -> AsyncIterator[BinaryIO]:
        with path.open("rb") as file:
            yield file

    return File(path.as_posix(), about.st_size, datetime.fromtimestamp(about.st_mtime, UTC), opened)


@asynccontextmanager
async def _downloaded(container: ContainerClient, name: str) -> AsyncIterator[BinaryIO]:
    """On disk meanwhile: a capture may have half a gigabyte."""
    with tempfile.TemporaryFile() as file:
        download = await container.download_blob(name, read_timeout=_READ_SECONDS)
        async for chunk in download.chunks():
            file.write(chunk)
        file.seek(0)
        yield file
