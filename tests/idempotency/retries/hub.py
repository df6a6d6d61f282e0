"""One partition of an event hub and its Functions host in virtual time, around a real consumer."""

import asyncio
import json
from collections.abc import Callable, Iterable
from datetime import timedelta
from math import inf
from typing import Any

from shared.idempotency import Delivery, Rejected
from shared.transports.event_hubs import RETRY_BUDGET
from tests.support.effect_bench import START

from .broker import now

_FIRST_BACKOFF, _LONGEST_BACKOFF = 1.0, 60.0


class Hub:
    """Runs each batch until it returns. `start` builds the consumer, and does so again after every restart."""

    def __init__(
        self, start: Callable[[], Any], *, key: Callable[[int], object] = str, restart_every: float = inf
    ) -> None:
        self.parked: dict[int, str] = {}
        self._start, self._key, self._restart_every = start, key, restart_every
        self._consumer, self._started = start(), now()

    async def read(self, events: Iterable[int], *, within: float = 6 * 3600) -> float:
        """Return the seconds that a batch took, or infinity if it still fails after `within` seconds."""
        events, began, attempt, backoff = list(events), now(), 1, _FIRST_BACKOFF
        while now() - began < within:
            if now() - self._started >= self._restart_every:
                self._consumer, self._started, attempt, backoff = self._start(), now(), 1, _FIRST_BACKOFF
            try:
                outcomes = await self._consumer.consume_all(
                    [self._event(n, attempt, began) for n in events], retry_budget=RETRY_BUDGET
                )
            except Exception:  # noqa: BLE001 - the host retries the batch
                await asyncio.sleep(backoff)
                attempt, backoff = attempt + 1, min(backoff * 2, _LONGEST_BACKOFF)
                continue
            for n, outcome in zip(events, outcomes, strict=True):
                if isinstance(outcome, Rejected):
                    self.parked[n] = outcome.description
            return now() - began
        return inf

    def _event(self, n: int, attempt: int, sent: float) -> Delivery:
        body, key = json.dumps({"n": n}).encode(), self._key(n)
        enqueued_at = START + timedelta(seconds=sent)
        return Delivery(
            source="hub", message_id=str(n), body=body, attempt=attempt, partition_key=key, enqueued_at=enqueued_at
        )
