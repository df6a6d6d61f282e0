"""Finds the markers of published messages that their message ids do not find, as in a consumer with `identity=`.

If the outbox still has a message's content, its key and partition are computed as its consumer computes them.
Otherwise the markers' references are searched. They have no index, so that search is limited.
"""

from collections import defaultdict
from collections.abc import Collection, Sequence
from datetime import datetime, timedelta
from functools import cached_property
from itertools import chain

from ...app import Declared
from ...idempotency.outbox.stored_messages import DUE, field_of, kept_message, message_id_of, short_subject, subject_of
from ...idempotency.processing.identification import partition_of
from ...idempotency.processing.marker_references import references_to, sent_name
from ..environment.cosmos_queries import Stored
from ..environment.services import Services
from ..environment.sources import Kind, Source, consumer_sources, once_sources
from ..errors import Gaps, gather
from ..failed_messages.identification import deliveries_when_sent, key_of, marker_id_of

_MAX_SCANS = 10
"""How often one step of the search reads all recent writes of a container."""
_AROUND_SENDING = timedelta(minutes=5)
_MAX_EVENTS = 100

type _Place = tuple[str, str]
"""A container and a partition."""
type _Receipt = tuple[Source, Stored]
"""A consumer or `once` function, and the outbox document of a message that it receives."""


def reference_to_sent(published: Stored) -> str:
    """Return the reference that the marker of an outbox document's message has, if its id does not find it."""
    [reference] = references_to([sent_name(field_of(published.body, "key"), message_id_of(published.body))])
    return reference


class Receivers:
    """Follows published messages to the app's consumers, and notes in `gaps` where it cannot."""

    def __init__(self, services: Services, gaps: Gaps) -> None:
        self._services = services
        self._gaps = gaps
        self._unchecked = defaultdict[str, set[tuple[str, str]]](set)

    async def markers(self, published: Sequence[Stored], by_id: Sequence[Stored]) -> list[Stored]:
        """Find the markers of these outbox documents' messages. `by_id` has those that the message ids have found."""
        seen = {(marker.consumer, marker.message_id) for stored in by_id if (marker := stored.marker)}
        receipts = [
            (reader, stored)
            for stored in published
            for reader in self._readers(stored)
            if (reader.owner, message_id_of(stored.body)) not in seen
        ]

        keys = defaultdict[_Place, dict[str, str]](dict)
        without_key: list[_Receipt] = []
        for reader, stored in receipts:
            declared = self._services.consumers.get(reader.owner)
            if declared is None or declared.consumer.latest_state:
                self._leave_unchecked(reader, stored)
            elif (computed := self._keys_of(declared, stored)) is not None:
                for partition, key, marker_id in computed:
                    keys[str(reader.container), partition][key] = marker_id
            elif not declared.consumer.is_found_by_message_id:
                without_key.append((reader, stored))

        by_key = await gather(self._by_keys(place, ids) for place, ids in keys.items())
        return [*chain(*by_key), *await self._by_references(without_key)]

    def note_unchecked(self) -> None:
        """Name the readers whose markers could not be ruled out, so that their messages do not look lost."""
        for name, messages in self._unchecked.items():
            self._gaps.note(
                f"Not checked: whether {name} processed {len(messages):,} of the published messages. It does not "
                "record them by message id, or has not processed them. Search for its own id or a partition key value."
            )

    @cached_property
    def _sources(self) -> list[Source]:
        sources = (*consumer_sources(self._services), *once_sources(self._services))
        return [source for source in sources if source.kind in (Kind.SERVICE_BUS, Kind.EVENT_HUB)]

    def _readers(self, published: Stored) -> list[Source]:
        """Return the app's readers of a message. If no subscription takes its subject, note that."""
        destination = field_of(published.body, "destination")
        readers = [source for source in self._sources if source.entity == destination]
        topic = self._services.topology.topics.get(destination)
        subject = subject_of(published.body)
        if not (topic and topic.subscriptions and subject):
            return readers

        excluded = {
            name
            for name, subscription in topic.subscriptions.items()
            if subscription.subjects and subject not in map(short_subject, subscription.subjects)
        }
        if len(excluded) == len(topic.subscriptions):
            self._gaps.note(f"No subscription of {destination} in topology.json takes the subject {subject}.")
        return [reader for reader in readers if reader.group not in excluded]

    def _keys_of(self, declared: Declared, published: Stored) -> list[tuple[str, str, str]] | None:
        """Return the partition, key and marker id of a message or of each of its events, or None if one is unknown."""
        message, has_body = kept_message(published.body)
        if not (message and has_body):
            return None

        deliveries = deliveries_when_sent(declared, message)
        if len(deliveries) > _MAX_EVENTS:
            self._gaps.note(f"Only {_MAX_EVENTS} events of a published message were followed.")

        consumer = declared.consumer
        computed = []
        for delivery in deliveries[:_MAX_EVENTS]:
            partition = partition_of(consumer, delivery)
            key = key_of(consumer, delivery)
            marker_id = marker_id_of(consumer, delivery)
            if not (partition and key and marker_id):
                return None
            computed.append((partition, key.digest, marker_id))
        return computed

    async def _by_keys(self, place: _Place, marker_ids: dict[str, str]) -> list[Stored]:
        container, partition = place
        documents = await self._services.queries(container).by_id(set(marker_ids.values()), partition)
        markers = (stored for document in documents for stored in document.by_marker())
        return [stored for stored in markers if (marker := stored.marker) and marker.key in marker_ids]

    async def _by_references(self, receipts: Sequence[_Receipt]) -> list[Stored]:
        """Search the publisher's partition, and then what the container's consumers wrote around the sending."""
        references = defaultdict[_Place, set[str]](set)
        for reader, stored in receipts:
            references[str(reader.container), stored.partition].add(reference_to_sent(stored))

        # A search that stops at its limit needs no note of its own, because its message is then left unchecked.
        found: list[Stored] = []
        for (container, partition), wanted in references.items():
            markers, _ = await self._services.queries(container).referring_to(wanted, partition)
            found += markers

        scans = 0
        for reader, stored in receipts:
            sent_at = stored.body.get(DUE) or stored.body.get("sentAt")
            if sent_at and scans < _MAX_SCANS and not _has_marker(found, reader, stored):
                scans += 1
                found += await self._written_around(datetime.fromisoformat(sent_at), reader, receipts)
            if not _has_marker(found, reader, stored):
                self._leave_unchecked(reader, stored)
        return found

    async def _written_around(self, sent_at: datetime, reader: Source, receipts: Sequence[_Receipt]) -> list[Stored]:
        """One scan looks for the markers of all messages, because those of one commit are sent together."""
        wanted = {reference_to_sent(stored) for _, stored in receipts}
        period = sent_at - _AROUND_SENDING, sent_at + _AROUND_SENDING
        markers, _ = await self._services.queries(str(reader.container)).referring_to(wanted, period)
        return markers

    def _leave_unchecked(self, reader: Source, published: Stored) -> None:
        if "sentAt" in published.body:
            self._unchecked[reader.owner].add((published.partition, published.id))


def _has_marker(found: Collection[Stored], reader: Source, published: Stored) -> bool:
    wanted = {reference_to_sent(published)}
    markers = (stored.marker for stored in found if stored.refers_to(wanted))
    return any(marker and marker.consumer == reader.owner for marker in markers)
