"""The recorded steps of one delivery: each call is claimed, made once, and its outcome kept."""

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
    """Outlives the runs of the handler. Callers use it for one step at a time."""

    def __init__(self, config: ConsumerConfig[M], message: IdentifiedMessage, lease: Lease[M]) -> None:
        self.records: dict[str, EffectRecord] = {}
        """By step id. A step without a record has certainly not happened."""
        self._config = config
        self._message = message
        self._lease = lease
        self._witnessed: dict[str, EffectRecord] = {}  # results that the provider gave to this delivery
        self._in_flight_until: dict[str, float] = {}  # of calls that timed out, on the monotonic clock

    def adopt(self, stored: Mapping[str, EffectRecord]) -> None:
        """Continue from another owner's claim, adding the results that only this delivery has seen."""
        self.records = {**stored, **self._witnessed, **{step: each for step, each in stored.items() if each.done}}

    async def claim(self, step: str, item: str | None) -> EffectRecord:
        """Store that a call is about to be made."""
        record = self.records.get(step) or EffectRecord(begun_at=self._config.clock.now(), item=item)
        await self._lease.write({**self.records, step: record})
        return record

    async def look_up(self, step: str) -> bool:
        """Ask the provider about a claimed step and record its response. False if it cannot say."""
        clock, record = self._config.clock, self.records[step]
        effect, started = effect_of(self._config.effects, step, record), clock.monotonic()
        if effect is None or effect.look_up is None:
            return False
        if (wait := self._in_flight_until.get(step, started) - started) > 0:
            await self._lease.keep(clock.sleep(wait), timedelta.max)
        try:
            found = await self._lease.keep(effect.look_up(self._key(step)), effect.deadline)
        except (CannotSay, Rejection):  # a refused look-up says nothing about the call
            return False
        except tuple(self._config.transient) as error:
            raise provider_failure(f"The look-up of effect {effect.name} raised {type(error).__name__}.") from error
        if found:
            self._done(effect, step, found.result, "found", started)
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
            result = await self._lease.keep(call, effect.deadline) if inspect.isawaitable(call) else call
        except CallTimeout:
            self._in_flight_until[step] = clock.monotonic() + effect.deadline.total_seconds()
            raise
        except NotPerformed:
            if not is_repeat:
                del self.records[step]
                with suppress(TransientFailure):  # stored now, because the wait for the retry may outlast the lease
                    await self._lease.write(self.records)
            raise
        except Rejection as refusal:
            if is_repeat or isinstance(refusal, Uncertain):  # the earlier call may have succeeded all the same
                raise self.uncertain(step) from refusal
            self.records[step] = replace(claimed, refusal=refusal)
            return
        self._done(effect, step, result, "performed", started)
        if not inspect.isawaitable(call):
            raise TypeError(f"Effect {effect.name} ran synchronously and blocked the event loop. Use `async def`.")

    def is_repeatable(self, step: str) -> bool:
        """Whether the provider would still recognise the step's idempotency key."""
        config, record = self._config, self.records[step]
        effect = effect_of(config.effects, step, record)
        return effect is not None and effect.is_honoured(record, config.clock.now(), config.claims.skew)

    def in_doubt(self) -> list[str]:
        """The steps that may or may not have happened."""
        return [step for step, record in self.records.items() if record.in_doubt]

    def done(self) -> set[str]:
        """The steps that have happened."""
        return {step for step, record in self.records.items() if record.done}

    def uncertain(self, step: str) -> Uncertain:
        """The rejection for a step that stays in doubt."""
        return uncertain(step, self.records[step], self._key(step))

    def _done(self, effect: Effect, step: str, result: object, how: str, started: float) -> None:
        config, message = self._config, self._message.key.digest
        self.records[step] = self._witnessed[step] = with_result(self.records, step, result)
        seconds = config.clock.monotonic() - started
        config.hook(EffectDone(consumer=config.name, key=message, effect=effect.name, how=how, seconds=seconds))

    def _key(self, step: str) -> str:
        return idempotency_key(self._message.partition, self._message.key.digest, step)
