"""Defines the objects that `app.container`, `app.topic`, `app.setting` and `app.dependency` return."""

import inspect
import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import nullcontext
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from typing import Any, Protocol, TypedDict, Unpack, cast

from ...idempotency import Destination, Document, OutboxMessage, Property, TransientFailure
from ...idempotency.database.partition_key import PartitionKey
from ...idempotency.diagnostics.awaited_reads import AwaitedReads
from ...idempotency.documents.pages import Page
from ..errors import SettingsError, UnusableSetting
from ..messages.parsing import encode_body
from ..messages.unwritten import check_written
from ..settings.connections import refuse_reference
from .access import access_to, running_loop
from .context import Scope, handler_scope
from .reader import Reader


class ContainerStore(Protocol):
    """The type of `Container.store`. It returns only the app's own documents and fields."""

    async def read(self, partition: object, id: str) -> Document | None: ...

    async def find(
        self, partition: object, where: Mapping[str, object], *, limit: int | None = None
    ) -> Sequence[Document]: ...

    async def page(
        self,
        partition: object,
        where: Mapping[str, object],
        *,
        order_by: str,
        limit: int = 100,
        after: str | None = None,
    ) -> Page: ...


@dataclass(frozen=True, slots=True)
class Container:
    """A Cosmos DB container that holds business documents and their deduplication markers."""

    name: str
    """The container's name, as it was declared."""
    partition_key: str
    """The partition key path, such as `/accountId`."""
    indexed: tuple[str, ...] = ()
    """The index paths that the app's own queries need. The library adds the paths for its queries itself."""

    @property
    def partition_property(self) -> str:
        """The document field that holds the partition key."""
        return self.partition_key.removeprefix("/")

    @property
    def store(self) -> ContainerStore:
        """A container's `store` lets any function of the app read any partition, outside any transaction.

        For a container `accounts`, the calls are as follows. Pass a hierarchical partition key as a tuple.

        * `await accounts.store.read(partition, id)` returns a `Document` with the fields in its `body`, or None. A
          string that no document can have as its id gives None too.
        * `await accounts.store.find(partition, {"field": value})` returns all matching documents, unsorted. It compares
          values as `work.find` does. With a `limit=` below 1,000, it returns at most that many of them. A higher limit
          raises `TooLarge` if more documents match.
        * `await accounts.store.page(partition, {"field": value}, order_by="-at", limit=100, after=cursor)` returns a
          `Page` of the matching `documents`, sorted by one field and then by id. A leading `-` reverses the order. In a
          container, the field must be `id` or be listed in `indexed=`. For the next page, pass the page's `next` as
          `after=`. It raises `Malformed` for an invalid cursor, or a limit outside 1 to 1,000.

        In an outage, these methods raise `TransientFailure`. Outside a handler, they first retry for up to three
        seconds.

        In a `def` function, the calls block and take no `await`. Type checkers know only the async form, so write
        `store: Any = accounts.store` there. On the event loop, even a `def` helper's call must be awaited. A function
        that ends with an unawaited call raises `LikelyMistake`. A selector, such as `partition=`, cannot read.
        """
        indexed = None if isinstance(self, Table) else self.indexed
        return cast(ContainerStore, Reader(self, self.name, PartitionKey.parse(self.partition_key), indexed))


class Table(Container):
    """A table in Azure Table storage, used in place of a Cosmos DB container."""

    __slots__ = ()


class MessageOptions(TypedDict, total=False):
    """The keyword arguments of `Entity.message`. Each sets the `OutboxMessage` field of the same name."""

    name: str | None
    subject: str | None
    content_type: str | None
    properties: Mapping[str, Property]
    session_id: str | None
    partition_key: str | None
    delay: timedelta | None
    message_id: str | None
    reply_to: str | None
    time_to_live: timedelta | None


class Entity(Destination):
    """A queue, topic or event hub, as returned by `app.queue`, `app.topic` and `app.event_hub`."""

    __slots__ = ()

    def message(self, body: object, **options: Unpack[MessageOptions]) -> OutboxMessage:
        """Build a message for `work.publish`. A model, dataclass, dict or list is sent as JSON.

        The options are the arguments of `OutboxMessage`, apart from `destination` and `body`.
        """
        encoded, content_type = encode_body(body, check_written)
        options.setdefault("content_type", content_type)
        return OutboxMessage(destination=self.name, body=encoded, **options)


@dataclass(frozen=True, slots=True)
class Setting:
    """A required app setting."""

    name: str
    check: Callable[[str], object] | None = None
    """A function that receives the setting's value and returns true if it is valid."""
    expected: str = "a valid value"
    """Describes a valid value. It is shown in error messages, as in "Expected <description>"."""

    def read(self, environment: Mapping[str, str]) -> str:
        """Return the value from `environment`. Raises `SettingsError` if it is missing, unresolved or invalid."""
        value = environment.get(self.name, "")
        refuse_reference(self.name, value)
        try:
            valid = value.strip() and (self.check is None or self.check(value))
        except ValueError:  # Do not re-raise: the exception's text may contain a secret value.
            valid = False
        if not valid:
            missing = "" if value.strip() else ", but the setting is missing or empty"
            raise SettingsError(f"{self.name}: Expected {self.expected}{missing}.")
        return value

    @property
    def value(self) -> str:
        """The setting's value. Available in any function of the app, but not at import.

        Raises `TransientFailure` if the value is missing or invalid, so the message is retried.
        """
        handlers_scope = handler_scope()
        scope = handlers_scope or access_to(self).scope
        try:
            return self.read(scope.environment)
        except SettingsError as error:
            failure = TransientFailure if handlers_scope else UnusableSetting
            raise failure(f"{error} {scope.settings_advice}") from error


@dataclass(frozen=True, slots=True, eq=False)
class Dependency[T]:
    """A shared object, such as an HTTP client, that is created on first use and that tests can replace."""

    factory: Callable[[], T]
    close: Callable[[T], object] | None = None

    @property
    def value(self) -> T:
        """The shared object. Available in any function of the app, but not at import or inside `asyncio.run`."""
        scope = handler_scope()
        if scope is None:
            access = access_to(self)
            access.check_dependency(self)
            scope = access.scope
        if self not in scope.dependencies:
            self._create(scope)
        instance: T = scope.dependencies[self]
        return instance

    def _create(self, scope: Scope) -> None:
        """The event loop never waits for the lock, because the factory in a thread may be waiting for the loop."""
        may_wait = scope.thread is not None or running_loop() is None
        lock = scope.locks.setdefault(self, threading.RLock()) if may_wait else nullcontext()
        with lock:
            if self in scope.dependencies:
                return
            with AwaitedReads():
                created = self.factory()
            scope.dependencies.setdefault(self, created)
            if self.close:
                scope.on_close(partial(_close, self.close, created))


async def _close(close: Callable[[Any], object], instance: object) -> None:
    with AwaitedReads():
        if inspect.isawaitable(closing := close(instance)):
            await closing
