"""Decides which messages of a partition form the next group, runs their handlers, and has the group committed."""

from collections.abc import Sequence
from functools import partial

from .committer import Committer
from .config import ConsumerConfig
from .documents.reads import Reads
from .errors import Rejection
from .handler_run import Unit, run_handler
from .markers.marker import ReadReason
from .pending_message import PendingMessage
from .recovery import Recovery
from .store import Document, Store
from .supervision.crashes import Crashed, Crashes
from .threads.handler_threads import HandlerThreads
from .turns import Turns


class Groups[M]:
    """Serves the messages of one partition in one try. `ends_at` is the deadline for their handlers."""

    def __init__(
        self,
        config: ConsumerConfig[M],
        store: Store,
        turns: Turns,
        crashes: Crashes | None,
        threads: HandlerThreads | None,
        recovery: Recovery[M],
        ends_at: float,
    ) -> None:
        self._config = config
        self._store = store
        self._turns = turns
        self._crashes = crashes
        self._threads = threads
        self._recovery = recovery
        self._ends_at = ends_at
        self._just_committed: dict[str, Document] = {}

    async def run_and_commit(self, messages: Sequence[PendingMessage]) -> list[Unit]:
        """Run as many messages from the front as can share a commit, and return their units."""
        first, crashes = messages[0], self._crashes
        committer = Committer(self._config, self._store, first.identified.partition)
        if crashes and crashes.must_watch(first):
            try:
                async with crashes.watch(first):  # it runs alone, with a record in case it kills the worker
                    units = [await self._run_handler(first, self._reads(first, committer))]
                    committer.add(units[0])
                    await committer.commit()
            except Crashed as rejection:
                first.state.fail(rejection)
                return []
            except Exception as failure:  # noqa: BLE001
                await self._recovery.handle(first, failure)
                return []
        else:
            units = await self._turns.run_and_commit(first, committer, partial(self._run_handlers, messages))
        if len(messages) > len(units) and units and units[-1].is_committed:
            self._just_committed = units[-1].work.read_in(*committer.last_commit)
        return units

    async def _run_handlers(self, messages: Sequence[PendingMessage], committer: Committer[M]) -> list[Unit]:
        """Run handlers in order. Each sees the writes before it."""
        reads, crashes = self._reads(messages[0], committer), self._crashes
        units: dict[str, Unit] = {}
        for message in messages:
            key, marker_id = message.identified.key.digest, message.identified.marker_id
            if key in units:
                continue  # a copy is decided by the first one's marker, once that is committed
            if marker_id in committer.documents:
                message.read_reason = ReadReason.REDELIVERED  # an earlier member has the same marker or entity
            if message.read_reason or (crashes and crashes.must_watch(message)):
                break
            if units and (message.claim or committer.is_full):
                break
            unit = await self._run_handler(message, reads)
            if isinstance(unit.failure, Rejection) and not unit.is_parsed and not message.claim:
                # An invalid body depends on no document, so its neighbours still share their commit.
                await self._recovery.handle_failed_run(unit, unit.failure)
                if message.state.outcome:
                    continue
                break
            committer.add(units.setdefault(key, unit))
            if unit.failure or message.claim:
                break
        return list(units.values())

    def _reads(self, first: PendingMessage, committer: Committer[M]) -> Reads:
        """Start from the documents of the previous group, unless another invocation may have changed them since."""
        reads = Reads(self._store, first.identified.partition, first.bookmark, committer.documents)
        if not committer.is_shared:
            reads.documents.update(self._just_committed)
        self._just_committed = {}
        return reads

    async def _run_handler(self, message: PendingMessage, reads: Reads) -> Unit:
        if not (crashes := self._crashes):
            return await run_handler(message, reads, self._threads, self._ends_at)
        crashes.running.append(message)
        try:
            unit = await run_handler(message, reads, self._threads, self._ends_at)
        finally:
            crashes.running.remove(message)
        if unit.failure:
            crashes.note_survival(message.state.delivery)
        return unit
