"""The unit of work that a `def` handler receives."""

import inspect
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, overload

from ..config.effects import Done, NotPerformed
from ..delivery import Delivery
from ..diagnostics.recorded_calls import recorded_call
from ..documents.typed import Model
from ..effects.callables import EffectCallable, noting_omitted_request
from ..handler_thread import HandlerThread
from ..outbox.messages import OutboxMessage
from ..outbox.origin import Origin
from ..outcome import Json
from .unit_of_work import UnitOfWork


class SyncUnitOfWork:
    """The `work` argument of a `def` handler. It has the attributes and methods of `UnitOfWork`, without `await`.

    **A handler can run several times for one message, and only one run commits.** Whatever it does outside `work` is
    repeated. So keep state in documents and not in global variables, make each call that changes something with
    `effect`, and start no background task.

    If a handler catches a failure and returns, its unfinished work is committed. So let exceptions leave the handler,
    except `Refused` from `effect`, and leave retries to the library.

    After the handler has timed out, every method raises `asyncio.CancelledError`.
    """

    def __init__(self, work: UnitOfWork, thread: HandlerThread) -> None:
        """The consumer creates it."""
        self._work = work
        self._thread = thread

    @property
    def origin(self) -> Origin:
        """The message being processed."""
        return self._work.origin

    @property
    def delivery(self) -> Delivery:
        """The message as it arrived: its properties, system properties, declared headers, query string and `caller`."""
        return self._work.delivery

    @property
    def destinations(self) -> Sequence[str]:
        """The names of the entities that the consumer declares in `publishes`."""
        return self._work.destinations

    @overload
    def get(self, id: str) -> dict[str, Any] | None: ...

    @overload
    def get[M: Model](self, id: str, model: type[M]) -> M | None: ...

    def get(self, id: str, model: Any = None) -> Any:
        """Return a copy of a document in this partition, or None if it does not exist. See `UnitOfWork.get`.

        The copy is a dict, or an instance of the pydantic `model` if you pass one.

        A document of another partition, such as another account's, is not found, and writing its id creates a second
        one here. To change another partition, publish a message to a consumer that selects that partition.

        If the document changes before the commit, the handler runs again.
        """
        return self._thread.request(partial(self._work.get, id, model))

    @overload
    def find(self, where: Mapping[str, object] | None = None, *, limit: int = 100) -> list[dict[str, Any]]: ...

    @overload
    def find[M: Model](self, where: Mapping[str, object] | None, model: type[M], *, limit: int = 100) -> list[M]: ...

    def find(self, where: Mapping[str, object] | None = None, model: Any = None, *, limit: int = 100) -> list[Any]:
        """Return the documents in this partition whose fields equal `where`. See `UnitOfWork.find`.

        If the result changes before the commit, the handler runs again.
        """
        return self._thread.request(partial(self._work.find, where, model, limit=limit))

    def create(self, document: object) -> None:
        """Stage a copy of a new document: a dict, dataclass or pydantic model. If it exists, the handler runs again.

        Call this after your last change to the object. A later change fails the message.
        """
        with self._thread.turn():
            self._work.create(document)

    def upsert(self, document: object) -> None:
        """Stage a copy of a document, whether or not it exists. Without `get`, it overwrites whatever is stored.

        Call this after your last change to the object. A later change fails the message.
        """
        with self._thread.turn():
            self._work.upsert(document)

    def replace(self, document: object) -> None:
        """Stage a new version of a document that `get` returned. If it has changed since, the handler runs again.

        Call this after your last change to the object. A later change fails the message.

        A dict replaces the whole document. A model keeps the stored fields that it does not declare.
        """
        with self._thread.turn():
            self._work.replace(document)

    def delete(self, id: str) -> None:
        """Stage the removal of a document that `get` returned."""
        with self._thread.turn():
            self._work.delete(id)

    def publish(self, message: OutboxMessage) -> str:
        """Stage a message, to be sent only if the commit succeeds. Returns its id. See `UnitOfWork.publish`.

        Each message is one of the commit's 100 operations, so a run can publish fewer than 100.

        To act later, as when a hold expires, pass `delay=` to `message`, and consume that queue. The message can be
        late and cannot be cancelled, so its handler checks the documents. docs/examples/hold_with_expiry.py shows how.
        Under `dev`, the command `advance` ends the wait.

        **Messages can be handled out of order**, so an old total or status can overwrite a newer one. Publish the
        change instead, or pass `session_id=` to `message` and give its consumer `sessions=True`.
        """
        with self._thread.turn():
            return self._work.publish(message)

    @noting_omitted_request
    def effect(
        self,
        name: str,
        perform: Callable[[str], Any],
        *,
        request: object,
        key: str | int | None = None,
    ) -> dict[str, Json] | Any:
        """Make an external call once for this message. See `UnitOfWork.effect`.

        `perform` is called in the handler's thread. If it is an async function, it then runs on the event loop.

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
        """

        async def call(idempotency_key: str) -> Any:
            too_late = NotPerformed(f"The handler timed out before effect {name} could start.")
            marked = recorded_call(name, is_effect=True)(perform)
            result = await self._thread.call_back(partial(marked, idempotency_key), too_late)
            return await result if inspect.isawaitable(result) else result

        self._work.note_if_in_recorded_call()  # The event loop does not see this thread's context.
        given = replace(EffectCallable.of(perform, request), call=call)
        return self._thread.request(partial(self._work.effect, name, given, request=request, key=key))

    def completed_effect(self, name: str, *, key: str | int | None = None) -> Done | None:
        """Return the result of a call that this message has already made. See `UnitOfWork.completed_effect`."""
        return self._thread.request(partial(self._work.completed_effect, name, key=key))
