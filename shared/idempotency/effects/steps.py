"""Makes each external call (step) of one delivery once, and records its outcome.

Before a call starts, it is stored in the claim, an early version of the message's marker. A step is in doubt while its
outcome is unknown.
"""

import inspect
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta

from ..config import ConsumerConfig
from ..errors import Rejection, TransientFailure, Uncertain
from ..hooks import EffectDone
from ..identity.identified_message import IdentifiedMessage
from ..markers.claims import EffectRecord
from .declaration import CannotSay, Effect, NotPerformed, Perform, effect_of, idempotency_key, uncertain, with_result
from .lease import CallTimeout, Lease, provider_failure


class Steps[M]:
    """Keeps the steps across all runs of the handler. Callers must work on one step at a time."""

    def __init__(self, config: ConsumerConfig[M], message: IdentifiedMessage, lease: Lease[M]) -> None:
        self.records: dict[str, EffectRecord] = {}
        """The records by step id. A step without a record has certainly not happened."""
        self._config = config
        self._message = message
        self._lease = lease
        # These are the results that this delivery received from the provider.
        self._received: dict[str, EffectRecord] = {}
        # A call that timed out may still reach the provider until this time on the monotonic clock.
        self._in_flight_until: dict[str, float] = {}

    def adopt(self, stored: Mapping[str, EffectRecord]) -> None:
        """Continue from another owner's claim, adding the results that only this delivery has seen."""
        self.records = {**stored, **self._received, **{step: each for step, each in stored.items() if each.done}}

    async def claim(self, step: str, item: str | None) -> EffectRecord:
        """Record in the claim that a call is about to be made."""
        record = self.records.get(step) or EffectRecord(begun_at=self._config.clock.now(), item=item)
        await self._lease.write({**self.records, step: record})
        return record

    async def look_up(self, step: str) -> bool:
        """Ask the provider about a claimed step and record the response. Return False if the outcome stays unknown."""
        clock, record = self._config.clock, self.records[step]
        effect, started = effect_of(self._config.effects, step, record), clock.monotonic()
        if effect is None or effect.look_up is None:
            return False
        if (wait := self._in_flight_until.get(step, started) - started) > 0:
            await self._lease.renew_during(clock.sleep(wait), timedelta.max)
        try:
            found = await self._lease.renew_during(effect.look_up(self._key(step)), effect.deadline)
        except (CannotSay, Rejection):  # A refused look-up does not show whether the call happened.
            return False
        except tuple(self._config.transient) as error:
            raise provider_failure(f"The look-up of effect {effect.name} raised {type(error).__name__}.") from error
        if found:
            self._record_done(effect, step, found.result, "found", started)
        elif record.in_doubt:
            del self.records[step]
        return True

    async def perform(self, effect: Effect, step: str, claimed: EffectRecord, perform: Perform) -> None:
        """Make a claimed call and record its result or refusal. Any other failure is raised."""
        clock, is_repeat = self._config.clock, step in self.records
        if is_repeat and not self.is_repeatable(step):
            raise self.uncertain(step)
        if self._lease.has_expired:
            raise NotPerformed(f"The claim expired before effect {effect.name} could start.")
        self.records[step], started = claimed, clock.monotonic()
        try:
            call: object = perform(self._key(step))
            result = await self._lease.renew_during(call, effect.deadline) if inspect.isawaitable(call) else call
        except CallTimeout:
            self._in_flight_until[step] = clock.monotonic() + effect.deadline.total_seconds()
            raise
        except NotPerformed:
            if not is_repeat:
                del self.records[step]
                # The change is stored now, because the wait for the retry may outlast the lease.
                with suppress(TransientFailure):
                    await self._lease.write(self.records)
            raise
        except Rejection as refusal:
            if is_repeat or isinstance(refusal, Uncertain):  # The earlier call may have succeeded despite this refusal.
                raise self.uncertain(step) from refusal
            self.records[step] = replace(claimed, refusal=refusal)
            return
        self._record_done(effect, step, result, "performed", started)
        if not inspect.isawaitable(call):
            raise TypeError(f"Effect {effect.name} ran synchronously and blocked the event loop. Use `async def`.")

    def is_repeatable(self, step: str) -> bool:
        """Return whether the provider would still recognise the step's idempotency key."""
        config, record = self._config, self.records[step]
        effect = effect_of(config.effects, step, record)
        return effect is not None and effect.is_honoured(record, config.clock.now(), config.claims.skew)

    def in_doubt(self) -> list[str]:
        """Return the steps whose outcome is unknown."""
        return [step for step, record in self.records.items() if record.in_doubt]

    def done(self) -> set[str]:
        """Return the steps that are known to have completed."""
        return {step for step, record in self.records.items() if record.done}

    def uncertain(self, step: str) -> Uncertain:
        """Build the rejection for a step that stays in doubt."""
        return uncertain(step, self.records[step], self._key(step))

    def _record_done(self, effect: Effect, step: str, result: object, how: str, started: float) -> None:
        config, message = self._config, self._message.key.digest
        self.records[step] = self._received[step] = with_result(self.records, step, result)
        seconds = config.clock.monotonic() - started
        config.hook(EffectDone(consumer=config.name, key=message, effect=effect.name, how=how, seconds=seconds))

    def _key(self, step: str) -> str:
        return idempotency_key(self._message.partition, self._message.key.digest, step)
