"""Keeps the order of a hub's batch in which a function such as `parse=` or `partition=` has failed for an event.

That event may belong to any partition, so no other event may overtake it.
"""

from collections.abc import Sequence

from ..config.consumer_config import ConsumerConfig
from ..errors import TransientFailure
from ..handlers.pending_message import PendingMessage
from ..handlers.time_limit import Deadlines
from ..retries.delivery_state import DeliveryState
from .identification import Identifier
from .pipeline import Invocation
from .process_state import ProcessState

_PAUSE = 0.5
"""Seconds to pause after a function of the app has taken even longer to fail."""


class HubInvocation[M](Invocation[M]):
    """An invocation whose events all wait while one of them is unidentified."""

    def __init__(self, config: ConsumerConfig[M], process_state: ProcessState, deadlines: Deadlines) -> None:
        super().__init__(config, process_state, deadlines)
        self._unidentified: set[DeliveryState] = set()
        self._positions: dict[DeliveryState, int] = {}

    async def try_once(self, states: Sequence[DeliveryState]) -> None:
        identifier = Identifier(self._config, self._deadlines.retries)

        # The first try has the whole batch.
        self._positions = self._positions or {state: position for position, state in enumerate(states)}
        unidentified = self._first_unidentified()  # it is not part of this try
        ready: list[PendingMessage] = []
        failures: dict[str, DeliveryState] = {}

        for state in states:
            # With a slow failure for each event, the host would end the worker at `functionTimeout`.
            if unidentified and self._config.clock.monotonic() >= self._deadlines.handlers:
                self._unidentified.discard(state)
                continue

            message = await self._identify(identifier, state)
            is_first = unidentified is None or self._positions[state] < self._positions[unidentified]

            # The event may need what an earlier event's handler stores, so run those and identify it again.
            # If the database is down, they store nothing, and the failure is not this event's.
            if state.own_failure and is_first and ready:
                await self._run(ready, failures)
                identifier.outage = _outage_among(ready)
                ready = []
                state.reopen()
                message = await self._identify(identifier, state)

            # Go on after a failure, so that several unidentified events use up their time limits together.
            if message:
                ready.append(message)
            elif state.error and is_first:
                unidentified = state

        if unidentified is None:
            await self._run(ready, failures)
            return

        # An earlier event that has just failed waits too. If it were retried separately, later ones could overtake it.
        for state in states:
            if not state.outcome and state not in self._unidentified:
                state.wait_for(unidentified)

    async def _identify(self, identifier: Identifier[M], state: DeliveryState) -> PendingMessage | None:
        """Identify an event, and remember if that fails. Pause after a slow failure."""
        clock = self._config.clock
        began = clock.monotonic()
        message = await super()._identify(identifier, state)
        if message:
            self._unidentified.discard(state)
            return message

        self._unidentified.add(state)
        if state.own_failure and clock.monotonic() - began > _PAUSE:
            # The next event's call will probably block the loop again, so let the worker's other functions run first.
            await clock.sleep(_PAUSE)
        return None

    def _first_unidentified(self) -> DeliveryState | None:
        """Return the first event whose identification has failed and will be retried."""
        failed = (state for state in self._unidentified if state.error and not state.behind)
        return min(failed, key=self._positions.__getitem__, default=None)


def _outage_among(messages: Sequence[PendingMessage]) -> TransientFailure | None:
    errors = (message.state.error for message in messages)
    return next((error for error in errors if isinstance(error, TransientFailure) and error.is_outage), None)
