"""What a line of messages lacks: written down when one of them is refused, so that no gap is silent."""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from ..config import ConsumerConfig
from ..delivery_state import DeliveryState
from ..errors import CommitConflict, Contended, Failed, Reason, Rejection, TransientFailure
from ..hooks import LineBroken
from ..identity.named import named_partition
from ..outcome import Duplicate, Rejected, Stale
from ..retries.backoff import Backoff
from ..retries.history import place_of
from ..store import Create, Document, Replace, Store
from ..store_features import read_latest
from .sessions import AWAITED, AfterRejection, Line, LineFull, line_id, with_missing, without_done

type _Change = Callable[[Document | None], dict[str, Any] | None]
"""From what is kept of a line to what is kept next; None where that is the same."""

_TRIES = 5
"""For writing down what is missing: a line has one worker, so hardly anybody else writes there."""
_MOST_UNWRITTEN = 100
"""Gaps kept in memory during a database outage. Each holds its message and took all of its deliveries to arise."""


class Sessions[M]:
    """Runs the deliveries of a consumer with a `Line`, recording each gap before the next delivery starts."""

    def __init__(self, config: ConsumerConfig[M], line: Line) -> None:
        self._config = config
        self._line = line
        self._unwritten: list[tuple[str, _Change]] = []

    async def run(
        self,
        states: Sequence[DeliveryState],
        run: Callable[[Sequence[DeliveryState]], Awaitable[None]],
        deadline: float,
    ) -> None:
        """Give each state its outcome or exception, one after the other."""
        backoff = Backoff(deadline, self._config.clock, self._config.random)
        retried: dict[str, DeliveryState] = {}
        for state in states:
            try:
                partition = named_partition(self._config.partition(state.delivery), self._config.store)
            except Exception:  # noqa: BLE001 - it names no line, and fails the same way when it runs
                await run([state])
                continue
            if earlier := retried.get(partition):
                state.wait_for(earlier)
            elif await self._write(partition, state, backoff):
                await run([state])
            await self._note_end(partition, state, backoff)
            if state.error:
                retried.setdefault(partition, state)

    async def _note_end(self, partition: str, state: DeliveryState, backoff: Backoff) -> None:
        """Record that a message is missing from its line, or no longer is."""
        line, delivery, key = self._line, state.delivery, state.key.digest if state.key else ""
        last = delivery.attempt >= line.max_deliveries
        if last and isinstance(state.error, Exception):
            why = "Claimed by another worker" if isinstance(state.error, Contended) else place_of(state.error)
            state.fail(Failed(f"{why}, at the last of {line.max_deliveries} deliveries."))
        match state.outcome:
            case Rejected(reason=reason):
                name = self._config.name
                gap = partial(with_missing, line=line, consumer=name, key=key, delivery=delivery, reason=reason)
                written = await self._write(partition, state, backoff, gap)
                if last and not written:  # the broker dead-letters it anyway
                    self._unwritten.append((partition, gap))
                    del self._unwritten[:-_MOST_UNWRITTEN]
                if reason is not Reason.BLOCKED if written else last:
                    _tell(self._config, state, reason, stopped=written and line.after_rejection is AfterRejection.STOP)
            case Duplicate() | Stale():  # a duplicate perhaps by a worker that committed after the rejection
                done = partial(without_done, key=key, delivery=delivery, copy=isinstance(state.outcome, Duplicate))
                await self._write(partition, state, backoff, done)

    async def _write(
        self, partition: str, state: DeliveryState, backoff: Backoff, change: _Change | None = None
    ) -> bool:
        """Write the partition's unwritten gaps, then `change`. If that fails, the delivery must come again."""
        try:
            for unwritten in [each for each in self._unwritten if each[0] == partition]:
                with suppress(LineFull):  # it is blocked already, and its resubmissions must get through
                    await self._retrying(*unwritten, backoff)
                self._unwritten = [each for each in self._unwritten if each is not unwritten]
            if change:
                await self._retrying(partition, change, backoff)
        except Rejection:
            pass  # the store has no such partition, so there is no line to stop
        except (TransientFailure, CommitConflict) as failure:
            state.outcome, state.error = None, TransientFailure(f"The session's gap cannot be recorded: {failure}")
            return False
        return True

    async def _retrying(self, partition: str, change: _Change, backoff: Backoff) -> None:
        while True:
            try:
                return await _change(self._config.store, partition, self._config.name, change)
            except TransientFailure as failure:
                await self._config.clock.sleep(backoff.delay_after(failure))


async def unblock(store: Store, partition: str, consumer: str) -> None:
    """Let a blocked session continue without its missing messages. Raises `LookupError` if it is not blocked."""
    document = await read_latest(store, partition, line_id(consumer))
    if document is None or not document.body[AWAITED]:
        raise LookupError(f"Session {partition!r} of {consumer} does not wait for any message.")
    await store.commit(partition, [Replace(document.id, {**document.body, AWAITED: []}, document.etag)])


async def _change(store: Store, partition: str, consumer: str, change: _Change) -> None:
    for turn in range(_TRIES):
        document = await read_latest(store, partition, line_id(consumer))
        body = change(document)
        if body is None:
            return
        try:
            write = Replace(document.id, body, document.etag) if document else Create(body["id"], body)
            await store.commit(partition, [write])
            return
        except CommitConflict:
            if turn == _TRIES - 1:
                raise


def _tell[M](config: ConsumerConfig[M], state: DeliveryState, reason: Reason, *, stopped: bool) -> None:
    config.hook(
        LineBroken(
            consumer=config.name,
            delivery=state.delivery,
            key=state.key.digest if state.key else None,
            reason=reason,
            stopped=stopped,
        )
    )
