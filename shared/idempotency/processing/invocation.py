"""Identifies the deliveries of one invocation, and runs the pipeline for each of their partitions concurrently."""

import asyncio
from collections.abc import Sequence
from functools import partial

from ..config import ConsumerConfig
from ..documents.shared_reads import SharedReads
from ..effects.claiming import Claiming
from ..errors import ordinary
from ..identity.identification import Identifier
from ..state.delivery_state import DeliveryState
from ..state.pending_message import PendingMessage
from ..supervision.time_limit import Deadlines
from .pipeline import Pipeline
from .process_state import ProcessState

_EFFECTS_AT_ONCE = 8
"""How many partitions of a batch make external calls concurrently, so that a provider is not flooded."""


class Invocation[M]:
    def __init__(self, config: ConsumerConfig[M], process_state: ProcessState, deadlines: Deadlines) -> None:
        self._config = config
        self._deadlines = deadlines
        self._pipeline = partial(Pipeline, config, process_state, deadlines)
        self._messages: dict[DeliveryState, PendingMessage] = {}

    async def try_once(self, states: Sequence[DeliveryState]) -> None:
        """Give each delivery an outcome or an error."""
        config, partitions = self._config, await self._identify(states)
        if len(partitions) == 1:
            await self._pipeline(config.store, partitions[0]).run()
        else:
            await self._run_concurrently(partitions)
        for state in states:
            if (message := self._messages.get(state)) and (state.bug or message.has_lost_thread):
                del self._messages[state]  # it has given up its claim, and starts again like a new delivery

    async def release_claims(self) -> None:
        """Give up the claims that messages have kept while they waited for a retry."""
        for state, message in self._messages.items():
            if message.claim and state.has_failed:
                await message.claim.release()

    async def _identify(self, states: Sequence[DeliveryState]) -> list[list[PendingMessage]]:
        identifier = Identifier(self._config, self._deadlines.retries)
        partitions: dict[str, list[PendingMessage]] = {}
        for state in states:
            if (message := self._messages.get(state)) is None:
                try:
                    identified = await identifier.identify(state)
                except (Exception, SystemExit) as error:  # noqa: BLE001 - it fails only this delivery
                    state.fail(ordinary(error))
                    continue
                config = identifier.config
                claim = Claiming(config, identified) if config.effects else None
                message = self._messages[state] = PendingMessage(state, identified, config, claim)
            partitions.setdefault(message.identified.partition, []).append(message)
        return list(partitions.values())

    async def _run_concurrently(self, partitions: Sequence[list[PendingMessage]]) -> None:
        config = self._config
        store = config.store if config.effects else SharedReads(config.store)
        at_once = asyncio.Semaphore(_EFFECTS_AT_ONCE if config.effects else len(partitions))

        async def run(messages: list[PendingMessage]) -> None:
            async with at_once:
                await self._pipeline(store, messages).run()

        for error in await asyncio.gather(*map(run, partitions), return_exceptions=True):
            if error:
                raise error
