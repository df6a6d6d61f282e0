"""Our claim of a message, as long as we hold it.

The claim is the marker, written early. Its etag is the fence: whoever writes it anew owns it, and the writes of anybody
else fail, a late confirmation included. No clock decides who wins; clocks only say when a claim may be taken over.
"""

import asyncio
from collections.abc import Awaitable, Mapping
from dataclasses import replace
from datetime import timedelta
from typing import Any

from ..clock import until_done
from ..config import ConsumerConfig
from ..conflicts import MarkerConflict
from ..errors import CommitConflict, Doubtful, Rejection, TransientFailure
from ..identity.identified_message import IdentifiedMessage
from ..markers.claims import Claim, EffectRecord
from ..markers.placement import marker_in
from ..store import Create, Operation, Replace

_RENEWALS = 3
"""In the time for which a claim is made: one may fail, and another comes in time."""


class CallTimeout(TransientFailure):
    """A call was cancelled without a response. Its request may still reach the provider."""


def provider_failure(description: str) -> TransientFailure:
    failure = TransientFailure(description)
    failure.from_provider = True
    return failure


def over_claim(operations: list[Operation], etag: str | None) -> list[Operation]:
    """A commit whose first operation creates the marker, changed to replace one version of its claim."""
    marker = operations[0]
    if etag is None or not isinstance(marker, Create):
        return operations
    return [Replace(marker.id, marker.body, etag, marker.ttl), *operations[1:]]


class Lease[M]:
    """Makes or takes over the claim of one delivery, renews it, and gives it up."""

    def __init__(self, config: ConsumerConfig[M], message: IdentifiedMessage) -> None:
        self.etag: str | None = None
        """Of what stands where the marker belongs, as far as we know; None while nothing does."""
        self.is_held = False
        """Whether others may be waiting for us."""
        self._config = config
        self._message = message
        self._ends = 0.0  # on the clock's monotonic scale
        self._effects: Mapping[str, EffectRecord] = {}
        self._lost_a_response = False

    @property
    def has_expired(self) -> bool:
        """Whether the last confirmed write is too old to start a call on."""
        return self._config.clock.monotonic() >= self._ends

    def over(self, operations: list[Operation]) -> list[Operation]:
        """A commit whose first operation creates the marker. Over a claim, it replaces the one we know and no other."""
        return over_claim(operations, self.etag)

    async def write(
        self,
        effects: Mapping[str, EffectRecord],
        *,
        released: bool = False,
        refusal: Rejection | None = None,
        closed: bool = False,
    ) -> None:
        """Make, take over, renew or give up the claim. Raises `MarkerConflict` when somebody else has written it."""
        config, message, lease = self._config, self._message, self._config.claims.lease
        now, started = config.clock.now(), config.clock.monotonic()
        claim = Claim(until=now + lease, released=released, refusal=refusal, closed=closed)
        marker = replace(message.marker(None, now), effects=effects, claim=claim)
        await self._commit(config.placement.with_marker(message.marker_id, marker, ()))
        self.is_held = not released and refusal is None
        self._ends, self._effects = started + lease.total_seconds(), dict(effects)

    async def _commit(self, operations: list[Operation]) -> None:
        while True:
            try:
                (self.etag,) = await self._config.store.commit(self._message.partition, self.over(operations))
            except Doubtful:
                self._lost_a_response = self.is_held = True
                raise
            except CommitConflict as conflict:
                if not (self._lost_a_response and await self._recover_etag(conflict.bookmark)):
                    raise MarkerConflict(conflict.bookmark) from conflict
            else:
                self._lost_a_response = False
                return

    async def _recover_etag(self, bookmark: str | None) -> bool:
        """Whether a conflict was with our own write, whose response was lost. If so, continue from that write."""
        message = self._message
        document = await self._config.store.read(message.partition, message.marker_id, bookmark=bookmark)
        marker = marker_in(document)
        is_ours = marker and marker.attempt_id == message.attempt_id and marker.claim and not marker.claim.refusal
        if not is_ours or document is None or document.etag == self.etag:
            return False
        self.etag = document.etag
        return True

    async def keep[R](self, call: Awaitable[R], deadline: timedelta) -> R:
        """What a call answers; the claim is renewed meanwhile.

        The call ends with its deadline, and with the claim: whoever takes over must not meet it. Raises
        `TransientFailure` then, and `MarkerConflict` when the claim has been taken over already.
        """
        clock, calling = self._config.clock, asyncio.ensure_future(call)
        patience = deadline.total_seconds()
        latest = clock.monotonic() + patience
        pause = self._config.claims.lease.total_seconds() / _RENEWALS
        try:
            while not calling.done():
                left = min(latest, self._ends) - clock.monotonic()
                if left <= 0:
                    # It may still arrive at the other side: whoever asks there what became of it asks later.
                    raise CallTimeout("The provider did not respond in time.", retry_after=patience)
                await until_done(calling, clock.sleep(min(left, pause)))
                if left > pause and not calling.done():
                    await self._renew(calling)
            return calling.result()
        except TransientFailure as failure:
            failure.from_provider = True
            raise
        finally:
            if calling.cancel():
                await asyncio.wait({calling})

    async def _renew(self, calling: asyncio.Future[Any]) -> None:
        """An answer that has come by then counts, whoever owns the claim now."""
        try:
            await self.write(self._effects)
        except TransientFailure:
            pass  # there is time for another
        except MarkerConflict:
            if not calling.done():
                raise
