"""What a handler stages. `UnitOfWork` is all it sees of the database: read a document, stage writes.

The writes are committed together with the marker, in one partition, or not at all.
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from inspect import CORO_CREATED, getcoroutinestate, markcoroutinefunction
from typing import Any, cast

from ..config.effects import Done, Effects, Perform
from ..database.ids import OUTBOX_PREFIX
from ..database.store import Store, Upsert
from ..delivery import Delivery
from ..documents.awaits import Pending
from ..documents.before_call import ChecksBeforeCalls
from ..documents.fence import Assumptions
from ..documents.fence_document import FenceDocument
from ..documents.reads import Reads
from ..documents.staging import Documents, ends_run_on_error
from ..effects.callables import EffectCallable, noting_omitted_request
from ..handler_thread import HandlerThread
from ..outbox.limits import check_limits
from ..outbox.messages import Destination, OutboxMessage
from ..outbox.origin import Origin
from ..outbox.stored_messages import message_id, outgoing_of, unsent_document, without_inherited
from ..outcome import Json


class UnitOfWork(Documents):
    """The `work` argument of an `async def` handler. It reads and writes documents in the message's partition.

    A write is only *staged*, which means that it is kept in memory. After the handler returns, the staged documents,
    the outgoing messages and the message's marker are committed in one transaction, or not at all. If a document that
    the handler has read changes first, the handler runs again. An exception from a write ends the run even if the
    handler catches it.

    **A handler can run several times for one message, and only one run commits.** Whatever it does outside `work` is
    repeated. So keep state in documents and not in global variables, make each call that changes something with
    `effect`, and start no background task.

    If a handler catches a failure and returns, its unfinished work is committed. So let exceptions leave the handler,
    except `Refused` from `effect`, and leave retries to the library.

    A handler uses `get`, `find`, `create`, `upsert`, `replace`, `delete`, `publish`, `effect`, `completed_effect`,
    `delivery`, `origin` and `destinations`. The other members are for the library.
    """

    def __init__(
        self,
        store: Store,
        partition: str,
        *,
        bookmark: str | None = None,
        publishes: Sequence[Destination] = (),
        effects: Effects | None = None,
        origin: Origin | None = None,
        reads: Reads | None = None,
    ) -> None:
        """The consumer creates it. `bookmark` comes from a failed commit, so that reads see the conflicting write."""
        super().__init__(store, partition, bookmark, reads)
        self._publishes = {destination.name: destination for destination in publishes}
        self._effects = effects
        self._origin = origin
        self._checks: ChecksBeforeCalls | None = None
        self._passed_effects: list[tuple[str, EffectCallable, Pending[object]]] = []
        """The calls of `effect` since an effect last started."""
        self.has_asked_for_call = False
        self.thread: HandlerThread | None = None
        """The thread that the consumer has reserved for a `def` handler."""
        self.published: list[tuple[str, str]] = []
        """What the message at work has published: destinations and message ids, in order."""

    @property
    def origin(self) -> Origin:
        """Has the attributes `key` (the deduplication key), `partition`, `correlation_id` and `at`.

        `at` is the time at which this run started, in UTC. Use it as the clock, because tests can move it.
        """
        if self._origin is None:
            raise LookupError("This unit of work has no message. Pass origin=.")
        return self._origin

    @property
    def delivery(self) -> Delivery:
        """The message as it arrived: its properties, system properties, declared headers, query string and `caller`."""
        return self.origin.delivery

    def begin(self, origin: Origin) -> None:
        """Set the message being processed. Called by the consumer."""
        self._origin = origin
        self.published = []

    @property
    def destinations(self) -> Sequence[str]:
        """The names of the queues, topics and event hubs that the consumer declares in `publishes`."""
        return tuple(self._publishes)

    @ends_run_on_error
    def publish(self, message: OutboxMessage) -> str:
        """Stage a message, to be sent only if the commit succeeds. Returns its id.

        Write `work.publish(events.message(body))`, where `events` is a queue, topic or event hub in the consumer's
        `publishes`. Each message is one of the commit's 100 operations, so a run can publish fewer than 100.

        To act later, as when a hold expires, pass `delay=` to `message`, and consume that queue. The message can be
        late and cannot be cancelled, so its handler checks the documents. docs/examples/hold_with_expiry.py shows how.
        Under `dev`, the command `advance` ends the wait.

        **Messages can be handled out of order**, so an old total or status can overwrite a newer one. Publish the
        change instead, or pass `session_id=` to `message` and give its consumer `sessions=True`.
        """
        self._check_open()
        self.note_if_in_recorded_call()
        if not isinstance(message, OutboxMessage):
            raise TypeError(
                f"work.publish needs a message with a destination, but got a {type(message).__name__}. "
                "Write work.publish(events.message(body)), where `events` is a queue, topic or event hub in publishes=."
            )

        destination = self._publishes.get(message.destination)
        if destination is None:
            raise LookupError(
                f"The consumer does not declare that it publishes to {message.destination!r}. "
                "Add the destination to its publishes=[...]."
            )

        message = without_inherited(message, self.delivery)
        message.check(destination)
        id = message_id(self.origin, message, len(self.published))
        check_limits(outgoing_of(self.origin, message, id), destination)

        document = unsent_document(self.origin, message, id, sequence=len(self.published), owner=destination.owner)
        document_id = OUTBOX_PREFIX + id
        if document_id in self._staged:
            raise ValueError(f"A message named {message.name!r} is published already: give each its own name.")
        # Over what may be left of an earlier life: after the retention window a message causes the same ones again.
        self._staged[document_id] = Upsert(document_id, document)

        id = message.message_id or id
        self.published.append((message.destination, id))
        return id

    @markcoroutinefunction
    @noting_omitted_request
    def effect(
        self,
        name: str,
        perform: Callable[[str], Awaitable[Any]],
        *,
        request: object,
        key: str | int | None = None,
    ) -> Pending[dict[str, Json] | Any]:
        """Make an external call once for this message, and return its result as JSON values: a model becomes a dict.

        **If `perform` returns, the call counts as done**, so check the response's status in it. Raise `Refused` only if
        the provider declines for good, and not for every 4xx. That rejects the message unless the handler catches it.
        Raise `NotPerformed`, to have the call retried, only if it certainly did not happen, as after 401 or 429. Any
        other exception, as from `raise_for_status`, leaves the call in doubt (see `Effect`). After either failure, the
        run makes no other call and is retried, even if the handler catches the exception.

        **A later run gets the recorded result or refusal, and skips `perform`.** So only make the call in `perform`,
        and return what you need. Change variables in the handler. A write in `perform` rejects the message.

        **A later run must ask for the same call**, or the message is rejected as `Unaccounted`. So put no new UUID or
        current time in `request` or `key`. If a document decides whether to call or what to send, such as a limit or
        an invoice number, write that decision, publish a message, and make the call in that message's consumer.

        * `name`: the name of an `Effect` in the consumer's `effects`.
        * `perform`: a function that receives an idempotency key to send to the provider, and makes the call.
        * `request`: what the call asks for, such as an amount, as JSON values or a model. Only its hashes are stored.
          A refused call is made again, with the same idempotency key, if a later run passes another request.
          `None` states that there is nothing to compare, so a later run gets the result whatever it would have sent.
        * `key`: distinguishes several calls of one effect. In a loop, pass each item's id.
        """
        self._check_open()
        self.note_if_in_recorded_call()
        given = EffectCallable.of(perform, request)  # Under `gather`, the loop has ended before any step starts.
        call = self._effect(name, given, key)
        self._passed_effects.append((name, given, call))
        return self.awaits.expect("effect", call)

    async def _effect(self, name: str, perform: Perform, key: str | int | None) -> Json:
        self.raise_failed_write()
        self.raise_failed_read()  # the request may have been computed from a default value
        if self.misuse:
            raise self.misuse

        given = EffectCallable.of(perform)
        given = replace(given, variable_problem=given.changed_variable(name) or self._changed_variable_of_others())

        self.has_asked_for_call = True
        return await self._ask(self._recorded(name).effect(name, given, key))

    def _changed_variable_of_others(self) -> str | None:
        """Check the effects that wait to start, so that a faulty `gather` makes no call at all."""
        waiting = [
            (name, given) for name, given, call in self._passed_effects if getcoroutinestate(call) == CORO_CREATED
        ]
        self._passed_effects.clear()
        return next(filter(None, (given.changed_variable(name) for name, given in waiting)), None)

    async def check_before_call(self) -> None:
        """Raise now what the commit would raise after a call that is not repeatable. The calls take turns for this."""
        self.raise_failed_read()  # the check for an earlier call may have failed
        self.check_creations()

        checks = self._checks = self._checks or ChecksBeforeCalls(self._reads, cast(FenceDocument, self._fence))
        await self._read_for_handler(checks.check_absent(self.unread_creations))
        if self._only_read or self._reads.has_queries:
            await self._read_for_handler(checks.check_reads())

    @property
    def was_checked_before_call(self) -> bool:
        """Whether everything that the run has read was confirmed before an external call."""
        return bool(self._checks and self._checks.early_fence)

    def assumptions(self) -> Assumptions | None:
        assumptions = super().assumptions()
        if assumptions and self._checks:
            return replace(assumptions, early_fence=self._checks.early_fence)
        return assumptions

    @markcoroutinefunction
    def completed_effect(self, name: str, *, key: str | int | None = None) -> Pending[Done | None]:
        """Return the result of a call that this message has already made, or None. Never makes the call.

        Suppose that a handler charges a card, runs again, and now finds the order cancelled. Use this method to find
        the charge, and refund the amount in its result: the price in your documents may have changed since.
        """
        self._check_open()
        return self.awaits.expect("completed_effect", self._completed_effect(name, key))

    async def _completed_effect(self, name: str, key: str | int | None) -> Done | None:
        return await self._ask(self._recorded(name).completed_effect(name, key))

    def _recorded(self, name: str) -> Effects:
        if self._effects is None:
            raise LookupError(f"The consumer declares no effect {name!r}. Add it to `effects`.")
        return self._effects
