"""Handles a failure inside the pipeline.

After a conflict or during a database outage, the message runs again in the same try. Any other failure ends the try,
and is left to the retry policy.
"""

from collections.abc import Sequence

from .config import ConsumerConfig
from .conflicts import DocumentConflict, MarkerConflict, pause_after
from .delivery_state import final_form
from .errors import Doubtful, Rejection, Superseded, TransientFailure
from .handler_run import Unit
from .hooks import Retrying
from .markers.check import MarkerCheck
from .markers.marker import ReadReason
from .pending_message import PendingMessage
from .retries.backoff import Backoff
from .turns import Turns


class Recovery[M]:
    """Serves the messages of one partition in one try."""

    def __init__(
        self,
        config: ConsumerConfig[M],
        turns: Turns,
        markers: MarkerCheck[M],
        messages: Sequence[PendingMessage],
        deadline: float,
    ) -> None:
        self._config = config
        self._turns = turns
        self._markers = markers
        self._messages = messages
        self._backoff = Backoff(deadline, config.clock, config.random)

    async def handle_failed_run(self, unit: Unit, failure: Exception) -> None:
        try:
            await self._examine(unit, failure)
            if unit.message.state.is_open:
                raise failure
        except Exception as error:  # noqa: BLE001
            await self.handle(unit.message, error)

    async def handle(self, message: PendingMessage, failure: Exception) -> None:
        """Prepare the message to run again, or end its try."""
        try:
            await self._prepare_rerun(message, final_form(failure))
        except Exception as error:  # noqa: BLE001 - the retry policy decides what happens next
            message.state.fail(error)
            if message.claim and not isinstance(error, TransientFailure):
                await message.claim.release()
            # Strict versions keep their own order, and the missing version may be further back in the batch.
            is_strict = message.config.versions and message.config.versions.strict and message.state.own_failure
            if message.state.error and not is_strict:
                for later in self._messages[self._messages.index(message) + 1 :]:
                    if later.state.is_open:
                        later.state.wait_for(message.state)

    async def _examine(self, unit: Unit, failure: Exception) -> None:
        """Read what is needed to explain a failure."""
        message, work = unit.message, unit.work
        if isinstance(failure, DocumentConflict):
            message.bookmark = failure.bookmark
            if unit.operations:
                tombstones = await work.tombstones_met(failure.document, failure.bookmark)
                tombstones.pop(message.identified.marker_id, None)  # only the marker check can tell whose that one is
                message.tombstones |= tombstones
        elif failure is not work.failure and not isinstance(failure, MarkerConflict):
            # The handler may have failed on the documents that an earlier copy of this message committed.
            message.bookmark = None if isinstance(failure, TransientFailure) else await work.latest_bookmark()
            await self._markers.check_one(message)

    async def _prepare_rerun(self, message: PendingMessage, failure: Exception) -> None:
        """Return when the message can run again in this try. Otherwise raise what ends the try."""
        config = self._config
        if isinstance(failure, DocumentConflict):
            self._turns.start(message.identified.partition)
            message.conflicts.append(failure)
            message.ticket = None
            try:
                return await config.clock.sleep(pause_after(message.conflicts, config.name, config.random()))
            except Rejection as rejection:
                failure = rejection
        if message.claim and isinstance(failure, Rejection | Superseded):
            try:
                failure = await message.claim.rejected(failure)
            except (MarkerConflict, TransientFailure) as obstacle:
                failure = obstacle
        if isinstance(failure, Doubtful):
            message.read_reason, message.bookmark = ReadReason.DOUBT, None
        if isinstance(failure, MarkerConflict):
            message.read_reason, message.bookmark = ReadReason.CONFLICT, failure.bookmark
        elif isinstance(failure, TransientFailure) and failure.is_outage:
            delay, state = self._backoff.delay_after(failure), message.state
            config.hook(
                Retrying(
                    consumer=config.name,
                    delivery=state.delivery,
                    key=state.digest,
                    identity=state.identity,
                    cause=failure,
                    delay=delay,
                )
            )
            await config.clock.sleep(delay)
        else:
            raise failure
        return None
