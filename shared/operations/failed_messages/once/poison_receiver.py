"""Goes through a poison queue once. A Storage queue shows its next messages only while the earlier ones are hidden."""

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from email.utils import parsedate_to_datetime
from itertools import batched
from time import monotonic
from typing import Any

from azure.core.exceptions import HttpResponseError, ResourceNotFoundError
from azure.storage.queue import QueueMessage, StorageErrorCode
from azure.storage.queue.aio import QueueClient

from ....app import Service
from ...environment.services import Services
from ...errors import InvalidRequest, ServiceUnavailable, gather
from ...times import LATEST
from .poison_messages import PAGE

_HIDDEN_SECONDS = 60
"""After a command is killed, its messages return within this time."""
_RENEW_AFTER = _HIDDEN_SECONDS / 2
_EXPIRY_MARGIN = 5
MAX_LEFT = 10_000
"""The most messages that one command passes over. Each needs a request whenever it is hidden for another period."""
_TAKEN = (StorageErrorCode.MESSAGE_NOT_FOUND, StorageErrorCode.POP_RECEIPT_MISMATCH)


@dataclass(slots=True)
class _Hold:
    receipt: str
    expires_at: datetime
    renewed_at: float


class PoisonReceiver:
    """Keeps each received message hidden until it is deleted, or until `aclose`."""

    def __init__(self, broker: Services, client: QueueClient) -> None:
        self._broker = broker
        self._client = client
        self._held: dict[str, _Hold] = {}
        self._seen: set[str] = set()
        self._began = monotonic()
        self._first_count = 0
        self.started_at = datetime.now(UTC)
        """After `start`, this is by the service's clock, in whole seconds like a message's time of insertion."""

    @property
    def now(self) -> datetime:
        return self.started_at + timedelta(seconds=monotonic() - self._began)

    async def start(self) -> None:
        def read_clock(response: Any) -> None:
            date = response.http_response.headers.get("Date")
            if date:
                self.started_at = parsedate_to_datetime(date)

        self._first_count = await self._count(raw_response_hook=read_clock)

    async def pages(self) -> AsyncIterator[Sequence[QueueMessage]]:
        """Yield each visible message once."""
        repeats = 0
        while len(self._held) + repeats <= MAX_LEFT:
            due = [id for id, hold in self._held.items() if monotonic() - hold.renewed_at >= _RENEW_AFTER]
            await _in_pages(self.renew, due)
            page = await self._receive()
            if not page:
                return
            new = [each for each in page if each.id not in self._seen]
            repeats += len(page) - len(new)
            self._seen.update(each.id for each in new)
            yield new
        raise InvalidRequest(
            f"The command stopped after passing over {MAX_LEFT:,} messages in {self._client.queue_name}. "
            "Resubmit or discard those first."
        )

    async def unseen(self) -> int:
        """Count the messages that others kept hidden, after the last page."""
        others = await self._count() - len(self._held)
        return max(0, min(others, self._first_count - len(self._seen)))

    async def renew(self, id: str) -> bool:
        """Hide a message for another period. Return False if it has expired, or if another receiver has had it."""
        lifetime = (self._held[id].expires_at - self.now).total_seconds()
        # The service refuses a period that ends after the message expires.
        return await self._hide(id, max(0, min(_HIDDEN_SECONDS, int(lifetime) - _EXPIRY_MARGIN)))

    async def delete(self, id: str) -> bool:
        """Return False if the message has expired, or if another receiver has had it."""
        is_deleted = await self._if_held(self._client.delete_message(id, self._held[id].receipt))
        del self._held[id]
        return is_deleted

    async def aclose(self) -> None:
        """Show the remaining messages again. If that fails, their periods end."""
        with suppress(InvalidRequest, ServiceUnavailable):
            await _in_pages(lambda id: self._hide(id, 0), list(self._held))

    async def _hide(self, id: str, seconds: int) -> bool:
        hold = self._held[id]

        async def update() -> None:
            updated = await self._client.update_message(id, hold.receipt, visibility_timeout=seconds)
            hold.receipt = updated.pop_receipt or ""

        hold.renewed_at = monotonic()
        is_held = await self._if_held(update())
        if not is_held:
            del self._held[id]
        return is_held

    async def _if_held(self, request: Awaitable[None]) -> bool:
        async with self._broker.calling(Service.STORAGE, self._client.queue_name):
            try:
                await request
            except HttpResponseError as error:
                if getattr(error, "error_code", None) not in _TAKEN:
                    raise
                return False
        return True

    async def _receive(self) -> list[QueueMessage]:
        page: list[QueueMessage] = []
        asked_at = monotonic()
        async with self._broker.calling(Service.STORAGE, self._client.queue_name):
            with suppress(ResourceNotFoundError):
                received = self._client.receive_messages(messages_per_page=PAGE, visibility_timeout=_HIDDEN_SECONDS)
                first = await anext(received.by_page(), None)
                page = [each async for each in first] if first else []
        for each in page:
            self._held[each.id] = _Hold(each.pop_receipt or "", each.expires_on or LATEST, asked_at)
        return page

    async def _count(self, **options: Any) -> int:
        async with self._broker.calling(Service.STORAGE, self._client.queue_name):
            with suppress(ResourceNotFoundError):
                return (await self._client.get_queue_properties(**options)).approximate_message_count or 0
        return 0


async def _in_pages(request: Callable[[str], Awaitable[bool]], ids: Sequence[str]) -> None:
    for some in batched(ids, PAGE):
        await gather(map(request, some))
