"""Reads and updates parked events: failed events that are saved in a storage table for an operator.

Event hubs and webhooks need this table because they have no dead-letter queue.
"""

from collections.abc import AsyncGenerator, AsyncIterator, Callable, Collection, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from datetime import UTC, datetime
from itertools import batched

from azure.core.exceptions import ResourceNotFoundError

from ....app import Service
from ....parking.reading import ParkedRows, consumer_in, name_of
from ....parking.storage_account import CONTAINER, TABLE
from ....transports.parking import Kept
from ....transports.resubmission import producer_properties
from ...environment.app_code import AppCode
from ...environment.services import Services
from ...environment.unreadable import skipping_unreadable
from ...errors import Gaps, InvalidRequest, ServiceUnavailable, gather
from ...text import first_names
from ..identification import ids_and_keys, partitions_of, salvaged_key
from ..model import FailedMessage, OpenMessage, Selection
from .lock_errors import NotOpened
from .parked_locks import ParkedLock

_BATCH = 100
"""The number of events whose bodies are held in memory at once."""
_NAMES_SHOWN = 10
_SEARCHED_BODIES = 200
"""How many of the newest event bodies `searchable` reads. Each needs its own request."""


class MissingContent(InvalidRequest):
    """An event's row is listed, but its content is gone or damaged."""


class ParkedEvents:
    """Reads the failed events that were saved for an operator. Implements `FailedMessages`.

    The events of consumers that no longer exist are included.
    """

    command = "parked"

    def __init__(self, services: Services) -> None:
        self._services = services
        self._rows: dict[FailedMessage, Kept] = {}

    async def find(self, selection: Selection, gaps: Gaps | None = None) -> Sequence[FailedMessage]:
        if gaps:
            return await gaps.collect(self.find(selection))
        now, messages = datetime.now(UTC), [message async for message in self._all()]
        known = {
            *self._services.consumers,
            *self._services.once_functions,
            *(message.consumer for message in messages),
        }
        if selection.consumer and selection.consumer not in known:
            raise InvalidRequest(f"Unknown consumer {selection.consumer!r}. Use one of: {', '.join(sorted(known))}.")
        return [message for message in messages if selection.matches(message, now)]

    async def identified(self, messages: Sequence[FailedMessage], gaps: Gaps | None = None) -> Sequence[FailedMessage]:
        """Open every event, with one request each, because no column has the identity or the key."""
        unreadable: list[str] = []

        async def identify(message: FailedMessage) -> FailedMessage:
            try:
                opened = await self._opened(message)
            except MissingContent:
                if gaps is None:
                    raise
                unreadable.append(message.name)
                return message
            if message.purged_at:
                unreadable.append(message.name)
            return opened.failed

        found: list[FailedMessage] = []
        for batch in batched(messages, _BATCH):
            found += await gather(map(identify, batch))
        if gaps and unreadable:
            names = first_names(sorted(unreadable), _NAMES_SHOWN)
            gaps.note(
                f"Not searched by identity or key, because their content is damaged or no longer exists: {names}."
            )
        return found

    def is_name(self, text: str) -> bool:
        consumer = consumer_in(text)
        return consumer in self._services.consumers or consumer in self._services.once_functions

    async def searchable(
        self, ids: Collection[str], terms: Callable[[OpenMessage], Collection[str]], gaps: Gaps
    ) -> list[tuple[FailedMessage, Collection[str]]]:
        """Return all events with their search terms.

        `terms` needs an event's body, so it is applied only to those whose name or message id is in `ids`, and to
        the newest events, with waiting ones before settled ones. The only term of any other event is its message id.
        """
        rows = [message async for message in self._all()]
        named = [row for row in rows if row.name in ids or row.message_id in ids]
        newest = sorted(rows, key=lambda row: (not row.state, row.since))[-_SEARCHED_BODIES:]
        wanted = dict.fromkeys((*named, *newest))
        if len(wanted) < len(rows):
            gaps.note_partial_search(
                f"Only {len(wanted):,} of {len(rows):,} parked events were searched by partition, identity and key. "
                "The command `parked list --settled --message-id ID` searches all by identity and key."
            )
        found: list[tuple[FailedMessage, Collection[str]]] = [
            (row, {row.message_id} if row.message_id else ()) for row in rows if row not in wanted
        ]
        async for batch in self.open(list(wanted), lock=False):
            found += [(each.failed, {*terms(each), *filter(None, [each.failed.message_id])}) for each in batch]
        return found

    async def open(self, messages: Sequence[FailedMessage], *, lock: bool) -> AsyncGenerator[Sequence[OpenMessage]]:
        """Yield the events with their content, in batches.

        With `lock`, no other command can resubmit or discard the events of a batch until the next one is requested.
        Raises `NotOpened` at the end if another command holds some of the events, or has settled them.
        """
        obstacles: dict[str, str] = {}
        for batch in batched(messages, _BATCH):
            if not lock:
                yield await gather(map(self._opened, batch))
                continue
            table = ParkedRows(self._services.storage)
            locks = {each: ParkedLock(table, each.name, self._rows[each]) for each in batch}
            try:
                found = await gather(self._acquire(each, locks[each]) for each in batch)
                obstacles |= {each.name: obstacle for each, obstacle in zip(batch, found, strict=True) if obstacle}
                locked = [each for each in batch if each.name not in obstacles]
                if locked:
                    yield await gather(self._opened(each, locks[each]) for each in locked)
            finally:
                await gather(map(self._release, locks.values()))
        if obstacles:
            raise NotOpened(obstacles)

    async def _acquire(self, message: FailedMessage, lock: ParkedLock) -> str | None:
        async with self._reading(message):
            return await lock.acquire()

    async def _release(self, lock: ParkedLock) -> None:
        """If this fails, the lock expires."""
        with suppress(InvalidRequest, ServiceUnavailable):
            async with self._services.calling(Service.STORAGE):
                await lock.release()

    @asynccontextmanager
    async def _reading(self, message: FailedMessage) -> AsyncIterator[None]:
        async with self._services.calling(Service.STORAGE):
            try:
                yield
            except ResourceNotFoundError as error:
                raise MissingContent(
                    f"{message.name} cannot be opened, because its blob in the container {CONTAINER} or its row in the "
                    f"table {TABLE} no longer exists. Restore the blob, or delete the row."
                ) from error
            except (LookupError, TypeError, ValueError) as error:
                raise MissingContent(
                    f"{message.name} cannot be opened, because its row in the table {TABLE} is damaged, or a newer "
                    "release wrote it. Restore the row, or use the release that the app runs."
                ) from error

    async def _all(self) -> AsyncIterator[FailedMessage]:
        if not self._services.has_storage and Service.STORAGE not in self._services.runtime.declarations.services:
            return
        async with self._services.calling(Service.STORAGE):
            rows = ParkedRows(self._services.storage).all(skipping_unreadable)
        async for row in self._services.each(Service.STORAGE, rows):
            message = FailedMessage(
                name=name_of(row),
                consumer=row.consumer,
                source=row.position.hub,
                reason=row.reason,
                description=row.description,
                message_id=row.message_id,
                since=row.parked_at or row.changed_at,
                failed_at=row.parked_at,
                enqueued_at=row.enqueued_at,
                body_bytes=row.body_bytes,
                state=row.state,
                earlier_action=row.earlier_action,
                was_edited=row.was_edited,
                purged_at=row.purged_at,
            )
            self._rows[message] = row
            yield message

    async def _opened(self, message: FailedMessage, lock: ParkedLock | None = None) -> OpenMessage:
        table, row = ParkedRows(self._services.storage), self._rows[message]
        hold = lock or ParkedLock(table, message.name, row)

        async def remove(state: str, *, is_edited: bool = False) -> None:
            async with self._services.calling(Service.STORAGE):
                await hold.settle(state, self._services.copy_retention, is_edited=is_edited)

        async with self._reading(message):
            delivery = await table.opened(row)
        if row.purged_at:  # The app's functions would compute wrong ids from the empty body.
            return OpenMessage(failed=message, delivery=delivery, remove=remove)

        properties = producer_properties(delivery.properties)
        as_sent = replace(delivery, properties=properties)
        declared = self._services.consumers.get(message.consumer)

        await AppCode.current().turn()
        aliases, keys = ids_and_keys(declared, as_sent)
        partitions = partitions_of(declared, as_sent)
        salvaged = salvaged_key(declared, as_sent)
        return OpenMessage(
            failed=replace(message, aliases=aliases, keys=keys, partitions=partitions, salvaged=salvaged),
            delivery=as_sent,
            remove=remove,
            was_resubmitted=len(properties) < len(delivery.properties),
        )
