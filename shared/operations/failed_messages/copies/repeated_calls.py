"""Foresees that a copy repeats external calls, because it no longer has the marker that records them.

An edit can change a message's id or partition, and a successor has keys of its own.
"""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import UTC
from itertools import chain
from typing import Any

from ....app import Declared
from ....idempotency import Delivery, Document, IdempotentConsumer, Marker, Place
from ....idempotency.markers.claims import EffectRecord
from ...text import first_names
from ..identification import deliveries_of, documents_at, key_of, marker_place_of
from ..model import OpenMessage

_CALLS_SHOWN = 10


def unsettled_calls(markers: Iterable[Marker]) -> list[tuple[str, EffectRecord]]:
    """Return the calls that may have happened, and that neither a commit nor an operator has accounted for."""
    claimed = [marker for marker in markers if marker.claim and not marker.claim.closed]
    calls = [call for marker in claimed for call in marker.effects.items()]
    return [(name, record) for name, record in calls if record.must_be_accounted_for]


def risk_of_repeating(markers: Iterable[Marker]) -> str:
    """Name the unsettled calls that a copy under another key would make again."""
    calls = [name for name, _ in unsettled_calls(markers)]
    if not calls:
        return ""
    return (
        f"Under another id, partition or consumer, these calls are made again: {first_names(calls, _CALLS_SHOWN)}. "
        "`effects list` shows the earlier ones, which you may have to reverse."
    )


async def markers_left_behind(declared: Declared, copies: Sequence[tuple[OpenMessage, Delivery]]) -> list[list[Marker]]:
    """For each original and its copy, return the markers that only the original has. Raises `TransientFailure`."""
    consumer = declared.consumer
    if consumer.latest_state:
        return [[] for _ in copies]

    left = [_places_left_behind(declared, original, copy) for original, copy in copies]
    return await _markers_at(consumer, left)


async def markers_of(declared: Declared, messages: Sequence[OpenMessage]) -> list[list[Marker]]:
    """Return the markers of each failed message. Raises `TransientFailure`."""
    consumer = declared.consumer
    places = [_keys_by_place(consumer, deliveries_of(declared, message.delivery)) for message in messages]
    return await _markers_at(consumer, places)


async def _markers_at(consumer: IdempotentConsumer[Any], wanted: Sequence[dict[Place, str]]) -> list[list[Marker]]:
    """`wanted` has, for each message, the key of the marker at each place."""
    documents = await documents_at(consumer.store, chain(*wanted))

    def markers_with(keys: dict[Place, str]) -> list[Marker]:
        found = (_marker_with(key, documents[place]) for place, key in keys.items() if place in documents)
        return list(filter(None, found))

    return list(map(markers_with, wanted))


def _places_left_behind(declared: Declared, original: OpenMessage, copy: Delivery) -> dict[Place, str]:
    """Return the places of the original's markers that the copy does not use, each with its key.

    The result is empty if the copy uses no new place. A removed consumer's marker is found only if it had its
    successor's container, identity and partition.
    """
    consumer = declared.consumer
    failed = original.failed
    is_same_consumer = consumer.name in (failed.consumer, failed.successor)
    earlier = consumer if is_same_consumer else replace(consumer, name=failed.consumer.lstrip("/"))
    before = _keys_by_place(earlier, deliveries_of(declared, original.delivery))
    after = _keys_by_place(consumer, deliveries_of(declared, copy))
    if after.keys() <= before.keys():  # Removing an event from a batch repeats nothing.
        return {}
    return {place: key for place, key in before.items() if place not in after}


def _keys_by_place(consumer: IdempotentConsumer[Any], deliveries: Sequence[Delivery]) -> dict[Place, str]:
    keys = {}
    for delivery in deliveries:
        place = marker_place_of(consumer, delivery)
        key = key_of(consumer, delivery)
        if place and key:
            keys[place] = key.digest
    return keys


def _marker_with(key: str, document: Document) -> Marker | None:
    """An entity that serves as a marker can hold that of another message, or none."""
    with suppress(KeyError, TypeError, ValueError):
        marker = Marker.from_json(document.whole["marker"])
        if marker.key == key:
            return marker
    return None


def earlier_commit(earlier: Sequence[Marker]) -> str:
    """Say if a message was processed under the key that this one had. That is expected if it reused an id."""
    original = next((marker for marker in earlier if not marker.claim), None)
    if original is None:
        return ""
    at = f"{original.processed_at.astimezone(UTC):%Y-%m-%d %H:%M:%S} UTC"
    return f"The old id {original.message_id} was processed at {at}. Under another id, this message is applied as well."
