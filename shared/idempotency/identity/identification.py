"""Turns deliveries into intakes: key, partition and fingerprint, under today's rules or those of an earlier release.

Earlier releases read a few kinds of message differently (`Delivery.legacy`). Where that changed only the fingerprint,
the old one is accepted too, at no cost. Where it changed the key, the old marker is looked up first; if it exists, the
message keeps its old identity, so that an open claim also keeps its effect keys.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from secrets import token_hex
from typing import Protocol

from ..config import Parts
from ..delivery_state import Course
from ..errors import IdentityMismatch, Rejection, TooLarge, TransientFailure
from ..markers.marker import LEGACY_IDENTITY, Marker
from ..markers.placement import marker_in
from ..retries.backoff import Patience
from .delivery import Delivery, Property
from .fields import without_boundary
from .fingerprint import INLINE_BYTES, Fingerprint
from .identified_message import Intake
from .keys import DeduplicationKey
from .named import named_partition

_TURN = 250
"""Deliveries admitted before other invocations get a turn on the event loop; a batch can have 10,000."""


class Identifying[M](Parts[M], Protocol):
    """As `IdempotentConsumer` declares them."""

    @property
    def identity(self) -> Callable[[Delivery], object]: ...
    @property
    def meaning(self) -> Callable[[Delivery], Sequence[Property]]: ...
    @property
    def fingerprint(self) -> Callable[[Delivery], bytes] | None: ...
    @property
    def max_body_bytes(self) -> int: ...
    @property
    def legacy_markers(self) -> bool: ...


class Admission[M]:
    """Serves one call of a consumer."""

    def __init__(self, parts: Identifying[M], deadline: float) -> None:
        self._parts = parts
        self._deadline = deadline
        self._count = 0
        self._outage: TransientFailure | None = None
        # By object identity: the events of a batch can share one legacy reading, the whole message.
        self._legacy: dict[int, Intake | None] = {}
        self._recorded: dict[int, bool] = {}

    async def admit(self, course: Course) -> Intake:
        """Raises a `Rejection`, `TransientFailure` if an old marker cannot be read, and what declarations raise."""
        if self._outage:  # later deliveries must not overtake the one that met it
            raise self._outage
        self._count += 1
        if self._count % _TURN == 0:
            await asyncio.sleep(0)
        parts, delivery = self._parts, course.delivery
        if (size := len(delivery.body)) > parts.max_body_bytes:
            raise TooLarge(
                f"The body has {size} bytes; {parts.name} accepts at most {parts.max_body_bytes} (max_body_bytes)."
            )
        try:
            if delivery.rejection:
                raise delivery.rejection
            course.key = DeduplicationKey.of(parts.name, delivery.source, parts.identity(delivery))
            intake = await self._intake(delivery, course.key)
        except Rejection:
            # The delivery itself is a reading if only its id is refused: earlier releases accepted more placeholders.
            itself = () if delivery.rejection or course.key else ((delivery,),)
            if not (old := await self._with_legacy(None, (*delivery.legacy, *itself))):
                raise
            intake = old
        else:
            intake = await self._with_legacy(intake, delivery.legacy) or intake
        course.key, course.attempt_id = intake.key, intake.attempt_id
        return intake

    async def _intake(self, delivery: Delivery, key: DeduplicationKey) -> Intake:
        parts = self._parts
        meaning = (*delivery.meaning, *parts.meaning(delivery))
        if parts.fingerprint and len(delivery.body) > INLINE_BYTES:
            selected: bytes | None = await asyncio.to_thread(parts.fingerprint, delivery)
        else:
            selected = (parts.fingerprint or without_boundary)(delivery)
        return Intake(
            delivery=delivery,
            key=key,
            fingerprint=await Fingerprint.of_any_size(delivery.body, meaning),
            selected_fingerprint=None if selected is None else await Fingerprint.of_any_size(selected, meaning),
            partition=named_partition(parts.partition(delivery), parts.store),
            marker_id=parts.placement.marker_id(delivery, key),
            attempt_id=token_hex(16),
        )

    async def _with_legacy(self, intake: Intake | None, readings: Sequence[Sequence[Delivery]]) -> Intake | None:
        for reading in readings:
            old = await self._legacy_intake(reading[0])
            if old and intake and len(reading) == 1 and _place(old) == _place(intake):
                intake = replace(intake, legacy=(*intake.legacy, old))
            elif old and self._parts.legacy_markers and await self._all_recorded(reading):
                # As a redelivery, so that the flow reads the marker before it runs the handler.
                return replace(old, delivery=replace(old.delivery, attempt=max(old.delivery.attempt, 2)))
        return intake

    async def _legacy_intake(self, delivery: Delivery) -> Intake | None:
        if id(delivery) not in self._legacy:
            self._legacy[id(delivery)] = None
            with suppress(Exception):  # the earlier release failed in the same way, and wrote no marker
                key = DeduplicationKey.of(
                    self._parts.name, delivery.source, self._parts.identity(delivery), legacy=True
                )
                self._legacy[id(delivery)] = replace(
                    await self._intake(delivery, key), identity_version=LEGACY_IDENTITY
                )
        return self._legacy[id(delivery)]

    async def _all_recorded(self, reading: Sequence[Delivery]) -> bool:
        for delivery in reading:
            if id(delivery) not in self._recorded:
                old = await self._legacy_intake(delivery)
                marker = await self._read(old) if old else None
                self._recorded[id(delivery)] = bool(old and marker and old.is_recorded_by(marker))
            if not self._recorded[id(delivery)]:
                return False
        return True

    async def _read(self, intake: Intake) -> Marker | None:
        parts = self._parts
        patience = Patience(self._deadline, parts.clock, parts.random)
        while True:
            try:
                return marker_in(await parts.store.read(intake.partition, intake.marker_id))
            except IdentityMismatch:
                return None
            except TransientFailure as failure:
                self._outage = failure
                await parts.clock.sleep(patience.delay_after(failure))
                self._outage = None


def _place(intake: Intake) -> tuple[str, str, str]:
    return intake.partition, intake.marker_id, intake.key.digest
