"""Turns deliveries into intakes: key, partition and fingerprint, under today's rules or those of an earlier release.

Earlier releases read a few kinds of message differently (`Delivery.legacy`). Where that changed only the fingerprint,
the old one is accepted too, at no cost. Where it changed the key, the old marker is looked up first; if it exists, the
message keeps its old identity, so that an open claim also keeps its effect keys.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from secrets import token_hex

from ..config import ConsumerConfig
from ..delivery_state import DeliveryState
from ..errors import IdentityMismatch, Rejection, TooLarge, TransientFailure
from ..markers.marker import LEGACY_IDENTITY, Marker
from ..markers.placement import marker_in
from ..retries.backoff import Backoff
from .delivery import Delivery
from .fields import without_boundary
from .fingerprint import INLINE_BYTES, Fingerprint
from .identified_message import IdentifiedMessage
from .keys import DeduplicationKey
from .named import named_partition

_TURN = 250
"""Deliveries admitted before other invocations get a turn on the event loop; a batch can have 10,000."""


class Identifier[M]:
    """Serves one call of a consumer."""

    def __init__(self, config: ConsumerConfig[M], deadline: float) -> None:
        self._config = config
        self._deadline = deadline
        self._count = 0
        self._outage: TransientFailure | None = None
        # By object identity: the events of a batch can share one legacy reading, the whole message.
        self._legacy: dict[int, IdentifiedMessage | None] = {}
        self._recorded: dict[int, bool] = {}

    async def identify(self, state: DeliveryState) -> IdentifiedMessage:
        """Raises a `Rejection`, `TransientFailure` if an old marker cannot be read, and what declarations raise."""
        if self._outage:  # later deliveries must not overtake the one that met it
            raise self._outage
        self._count += 1
        if self._count % _TURN == 0:
            await asyncio.sleep(0)
        config, delivery = self._config, state.delivery
        if (size := len(delivery.body)) > config.max_body_bytes:
            raise TooLarge(
                f"The body has {size} bytes; {config.name} accepts at most {config.max_body_bytes} (max_body_bytes)."
            )
        try:
            if delivery.rejection:
                raise delivery.rejection
            state.key = DeduplicationKey.of(config.name, delivery.source, config.identity(delivery))
            message = await self._message(delivery, state.key)
        except Rejection:
            # The delivery itself is a reading if only its id is refused: earlier releases accepted more placeholders.
            itself = () if delivery.rejection or state.key else ((delivery,),)
            if not (old := await self._with_legacy(None, (*delivery.legacy, *itself))):
                raise
            message = old
        else:
            message = await self._with_legacy(message, delivery.legacy) or message
        state.key, state.attempt_id = message.key, message.attempt_id
        return message

    async def _message(self, delivery: Delivery, key: DeduplicationKey) -> IdentifiedMessage:
        config = self._config
        meaning = (*delivery.meaning, *config.meaning(delivery))
        if config.fingerprint and len(delivery.body) > INLINE_BYTES:
            selected: bytes | None = await asyncio.to_thread(config.fingerprint, delivery)
        else:
            selected = (config.fingerprint or without_boundary)(delivery)
        return IdentifiedMessage(
            delivery=delivery,
            key=key,
            fingerprint=await Fingerprint.of_any_size(delivery.body, meaning),
            selected_fingerprint=None if selected is None else await Fingerprint.of_any_size(selected, meaning),
            partition=named_partition(config.partition(delivery), config.store),
            marker_id=config.placement.marker_id(delivery, key),
            attempt_id=token_hex(16),
        )

    async def _with_legacy(
        self, message: IdentifiedMessage | None, readings: Sequence[Sequence[Delivery]]
    ) -> IdentifiedMessage | None:
        for reading in readings:
            old = await self._legacy_message(reading[0])
            if old and message and len(reading) == 1 and _place(old) == _place(message):
                message = replace(message, legacy=(*message.legacy, old))
            elif old and self._config.legacy_markers and await self._all_recorded(reading):
                # As a redelivery, so that the flow reads the marker before it runs the handler.
                return replace(old, delivery=replace(old.delivery, attempt=max(old.delivery.attempt, 2)))
        return message

    async def _legacy_message(self, delivery: Delivery) -> IdentifiedMessage | None:
        if id(delivery) not in self._legacy:
            self._legacy[id(delivery)] = None
            with suppress(Exception):  # the earlier release failed in the same way, and wrote no marker
                key = DeduplicationKey.of(
                    self._config.name, delivery.source, self._config.identity(delivery), legacy=True
                )
                self._legacy[id(delivery)] = replace(
                    await self._message(delivery, key), identity_version=LEGACY_IDENTITY
                )
        return self._legacy[id(delivery)]

    async def _all_recorded(self, reading: Sequence[Delivery]) -> bool:
        for delivery in reading:
            if id(delivery) not in self._recorded:
                old = await self._legacy_message(delivery)
                marker = await self._read(old) if old else None
                self._recorded[id(delivery)] = bool(old and marker and old.is_recorded_by(marker))
            if not self._recorded[id(delivery)]:
                return False
        return True

    async def _read(self, message: IdentifiedMessage) -> Marker | None:
        config = self._config
        backoff = Backoff(self._deadline, config.clock, config.random)
        while True:
            try:
                return marker_in(await config.store.read(message.partition, message.marker_id))
            except IdentityMismatch:
                return None
            except TransientFailure as failure:
                self._outage = failure
                await config.clock.sleep(backoff.delay_after(failure))
                self._outage = None


def _place(message: IdentifiedMessage) -> tuple[str, str, str]:
    return message.partition, message.marker_id, message.key.digest
