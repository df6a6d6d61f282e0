"""How a delivery with effects ends: every call that happened is part of its commit, or stays listed in its claim."""

from contextlib import suppress
from dataclasses import replace

from ..config import ConsumerConfig
from ..conflicts import MarkerConflict
from ..errors import Rejection, Superseded, TransientFailure, Unaccounted, Uncertain
from ..identity.identified_message import IdentifiedMessage
from ..markers.marker import Marker
from ..store import Document, Operation
from .declaration import unaccounted
from .lease import Lease, provider_failure
from .scope import EffectScope
from .steps import Steps


class Claiming[M]:
    """The claim of one delivery, across all runs of its handler.

    Its methods raise `MarkerConflict` when the handler has to run again, because the claim is not what the run assumed.
    """

    def __init__(self, config: ConsumerConfig[M], message: IdentifiedMessage) -> None:
        self._config = config
        self._message = message
        self._lease = Lease(config, message)
        self._steps = Steps(config, message, self._lease)
        self._scope: EffectScope[M] | None = None  # of the last run, unless another owner's claim has outdated it

    def scope(self) -> EffectScope[M]:
        """Start a run of the handler."""
        self._scope = EffectScope(self._config.name, self._config.effects, self._steps)
        return self._scope

    def saw(self, document: Document | None, marker: Marker | None) -> None:
        """Take note of the marker document, which allows this delivery to run."""
        etag = document.etag if document else None
        if marker and marker.attempt_id != self._message.attempt_id and etag != self._lease.etag:
            self._steps.adopt(marker.effects)
            self._scope = None
        self._lease.etag = etag

    def withdraw(self) -> None:
        """The stored marker rejects this delivery, which therefore has nothing to write."""
        self._lease.etag, self._lease.is_held = None, False

    async def completed(self, marker: Marker) -> Marker:
        """The marker to commit, with the recorded steps. Raises `Uncertain` or `Unaccounted` if it would hide one."""
        if not self._steps.records:
            return marker
        if unused := await self._unused_results():
            raise unaccounted(unused, "the handler ran again and did not use the result")
        return replace(marker, effects=dict(self._steps.records))

    def confirming(self, operations: list[Operation]) -> list[Operation]:
        """The commit that ends the claim, if there is one: it succeeds only over the claim that we know."""
        return self._lease.over(operations)

    async def rejected(self, cause: Rejection | Superseded) -> Rejection | Superseded:
        """Record that the message ends without a commit. Returns `cause` only if no call can have happened."""
        if self._lease.etag is None:
            return cause
        if self._scope is None:
            raise MarkerConflict(None)
        refusal = await self._lasting_refusal(cause)
        with suppress(Rejection):  # a claim that has outgrown the store stays listed in its previous version
            await self._lease.write(self._steps.records, released=True, refusal=refusal, closed=refusal is None)
        return refusal or cause

    async def release(self) -> None:
        """Nothing was committed: keep what is known of the effects, and let others go on at once where that is safe.

        An in-doubt call may still reach a provider that ignores keys: others then wait for the lease to expire. They
        also do if this write fails.
        """
        if self._lease.is_held:
            is_safe = all(map(self._steps.is_repeatable, self._steps.in_doubt()))
            with suppress(TransientFailure, MarkerConflict, Rejection):
                await self._lease.write(self._steps.records, released=is_safe)

    async def _lasting_refusal(self, cause: Rejection | Superseded) -> Rejection | None:
        """The rejection that every copy of the message gets; None if a copy may run the handler again."""
        if isinstance(cause, Uncertain | Unaccounted):
            return cause
        try:
            await self._unused_results()
        except Uncertain as doubt:
            return doubt
        if done := self._steps.done():
            ending = cause.reason.value if isinstance(cause, Rejection) else "Stale"
            return unaccounted(done, f"the message then ended as {ending}", str(cause))
        return next((each.refusal for each in self._steps.records.values() if each.refusal is cause), None)

    async def _unused_results(self) -> set[str]:
        """Decide every in-doubt step, then name the completed steps whose result the last run did not receive."""
        steps, scope = self._steps, self._scope
        if scope is None:
            raise MarkerConflict(None)
        for step in steps.in_doubt():
            await self._lease.write(steps.records)
            if not await steps.look_up(step):
                if step in scope.attempted and steps.is_repeatable(step):
                    raise provider_failure("An effect is in doubt. It will be retried with the same idempotency key.")
                raise steps.uncertain(step)
        unused = steps.done() - scope.received
        if unused & scope.attempted:  # the handler went on as if the call had failed; the next run gets its result
            raise MarkerConflict(None)
        return unused
