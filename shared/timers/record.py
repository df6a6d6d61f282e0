"""The stored format of a timer's record, which docs/reference/stored-formats.md describes.

The record is a head document and any number of pages, all in one partition. The head holds the cursor and the first
unfinished steps, and the pages hold the rest, so no document grows with the number of failing partitions. Every commit
replaces the head on condition of its ETag, so a writer that has missed any change fails.
"""

from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from enum import StrEnum
from hashlib import sha256
from itertools import batched
from typing import Any, Self

from pydantic import ConfigDict, Field, ValidationError

from ..idempotency import Create, Delete, Document, Occurrence, Operation, Replace, Store, Upsert
from ..idempotency.database.ids import MARKER_PREFIX
from ..idempotency.database.partition_key import PartitionKey
from ..idempotency.database.store import MAX_DOCUMENTS_PER_READ
from ..idempotency.diagnostics.description import Description, described
from ..idempotency.diagnostics.old_texts import old_step_cause
from ..idempotency.diagnostics.stored_descriptions import from_fields
from ..idempotency.errors import Unresolved
from .cursor import Cursor, Stored

FORMAT = 1
RECORD_PREFIX = f"{MARKER_PREFIX}timer-"
MAX_CAUSE = 200
_TYPE = "timerProgress"
_FIELD = "timer"
_HEAD = 0
"""The number of the page that is stored inside the head."""
_STEPS_PER_PAGE = 150
"""A full page takes about 50 KB."""
_PAGES_PER_COMMIT = 8
"""One batch of a run changes fewer pages, so it is entered in the same commit that moves the cursor."""

type _Key = tuple[str, datetime]


class State(StrEnum):
    WAITING = "waiting"
    """It starts as soon as a run gets to it."""
    RUNNING = "running"
    CRASHED = "crashed"
    """Its run never reported a result. It is retried."""
    FAILING = "failing"
    """It has raised an exception, or has left an external call unfinished. It is retried."""
    REJECTED = "rejected"
    """It runs again only if an operator asks for that."""
    HELD = "held"
    """Running it again could repeat it, so it waits for an operator."""


class Step(Stored):
    """One scheduled time that is unfinished in one partition."""

    model_config = ConfigDict(frozen=True)

    partition: str
    """The partition, or an empty string for a timer without `for_each=`."""
    due: datetime
    state: State = State.WAITING
    began: datetime
    """When it was entered in the record. No marker of the step is older."""
    retry_at: datetime
    tries: int = 0
    cause: str = ""
    code: str = ""
    """The `Code` of the cause. Release 0.15.0 does not store this."""
    place: str = ""
    """The function and line that raised an unexpected exception, whose class is the cause."""
    holds_up: bool = True
    """Whether the later times of its partition wait for it. They do not once it has been rejected."""
    skipped: tuple[datetime, ...] = ()
    """The later times that an operator has given up while they waited for it."""
    run: str = ""
    """The invocation that has entered it as running. Release 0.15.0 does not store this."""

    @property
    def message_id(self) -> str:
        return Occurrence("timer", self.due, self.partition).delivery().message_id or ""

    @property
    def description(self) -> Description:
        return from_fields(self.cause, {"code": self.code}) or old_step_cause(self.cause)

    def but(self, **changes: object) -> Self:
        return self.model_copy(update=changes)

    def with_cause(self, state: State, cause: str, place: str = "") -> Self:
        description = described(cause)
        return self.but(state=state, cause=description.summary[:MAX_CAUSE], code=description.code.value, place=place)


class Lease(Stored):
    """The invocation that may start steps."""

    id: str
    started: datetime
    until: datetime
    """With `due=`, and in release 0.15.0, this is the invocation's timeout, because nothing renews the lease."""


class Run(Stored):
    """An invocation that vouches for its running steps. It counts as dead unless it writes again before `until`."""

    until: datetime
    fired: datetime | None = None
    """The scheduled time that the host has named for it, if any."""


class LeftOut(Stored):
    """The documents that match `for_each=` and get no step, because their partition key is missing or mistyped."""

    count: int
    listed_at: datetime


class Head(Stored):
    account: str | None = None
    """The host name of the database account in which it was written. If it is None, any account may adopt it."""
    cursor: Cursor | None = None
    """None for a timer with `due=`."""
    begun: int = 0
    total: int = 0
    """The cursor's latest time has begun in `begun` of `total` partitions."""
    catches_up: bool = False
    """Whether the timer is known to run every time, so that it can fall behind."""
    left_out: LeftOut | None = None
    lease: Lease | None = None
    runs: dict[str, Run] = Field(default_factory=dict)
    worked_at: datetime | None = None
    """When a run last started some steps."""
    crashed_at: datetime | None = None
    """With `due=`, the start of a run that never ended."""
    skipped: dict[str, datetime] = Field(default_factory=dict)
    """The partitions in which an operator has given up future times, each with the last such time."""

    def vouches_for(self, step: Step, now: datetime) -> bool:
        """Whether a live invocation has this step. One of release 0.15.0 has no entry in `runs`, but only the lease."""
        old_lease = self.lease if self.lease and self.lease.id not in self.runs else None
        voucher = self.runs.get(step.run, old_lease)
        return step.state is State.RUNNING and voucher is not None and voucher.until > now


class Record:
    """A timer's record in memory. `save` stores what has changed."""

    def __init__(self, store: Store, name: str) -> None:
        self.head = Head()
        self.etag: str | None = None
        self._store = store
        self._id = _id_of(name)
        self._key = PartitionKey.parse(store.partition_property)
        self._partition = self._key.placeholder(partition_name(self._key, name))

        self._pages: dict[int, dict[_Key, Step]] = {_HEAD: {}}
        self._places: dict[str, dict[datetime, int]] = {}
        """The page of each step, by partition and time."""
        self._page_etags: dict[int, str] = {}
        self._changed_pages: dict[int, None] = {}
        self._saved: object = None

    @classmethod
    async def read(cls, store: Store, name: str, bookmark: str | None = None) -> Self:
        """Read the record. If there is none, return an empty one without an ETag. Raises `TransientFailure`."""
        record = cls(store, name)
        head = await store.read(record._partition, record._id, bookmark=bookmark)
        if head:
            try:
                await record._load(head, bookmark)
            except (ValidationError, LookupError, TypeError):
                raise Unresolved(f"The timer's record {record._id} is damaged. Restore that document.") from None
        return record

    def steps(self) -> Iterator[Step]:
        for page in self._pages.values():
            yield from page.values()

    def steps_in(self, partition: str) -> list[Step]:
        return [self._pages[page][partition, due] for due, page in self._places.get(partition, {}).items()]

    def find(self, partition: str, due: datetime) -> Step | None:
        page = self._places.get(partition, {}).get(due)
        return None if page is None else self._pages[page][partition, due]

    def page_of(self, step: Step) -> int:
        return self._places[step.partition][step.due]

    def add(self, step: Step) -> None:
        page = next(reversed(self._pages))
        if len(self._pages[page]) >= _STEPS_PER_PAGE and self._can_have_pages:
            page += 1
        self._put(step, page)
        self._changed_pages[page] = None

    def replace(self, old: Step, new: Step | None) -> None:
        """Replace a step with another of its partition in the same page, or remove it.

        The new step inherits the later times that were skipped, because a run may have copied it before that.
        """
        places = self._places[old.partition]
        page = places.pop(old.due)
        stored = self._pages[page].pop((old.partition, old.due))
        self._changed_pages[page] = None

        if new and stored.skipped:
            later = {due for due in (*stored.skipped, *new.skipped) if due > new.due}
            new = new.but(skipped=tuple(sorted(later)))
        if new:
            self._put(new, page)
        elif not places:
            del self._places[old.partition]

    def move_on(self, step: Step, past: datetime, now: datetime) -> None:
        """Remove a step. If it has held up a time after `past`, that time takes its place."""
        cursor = self.head.cursor
        due = cursor.begun_after(past, step.partition) if cursor and step.holds_up else None
        while cursor and due in step.skipped:
            due = cursor.begun_after(due, step.partition)
        self.replace(step, Step(partition=step.partition, due=due, began=now, retry_at=now) if due else None)

    async def save(self) -> None:
        """Raises `CommitConflict` if the record has changed since it was read. Read it again after any exception."""
        changed = [page for page in self._changed_pages if page != _HEAD]
        for pages in list(batched(changed, _PAGES_PER_COMMIT)) or [()]:
            await self._commit(pages)

        self._changed_pages.clear()
        for page in changed:
            if not self._pages[page]:
                del self._pages[page]

    @property
    def _can_have_pages(self) -> bool:
        return not (self._key.includes_id or self._store.traits.has_unique_partition_key)

    async def _commit(self, pages: Sequence[int]) -> None:
        written = [page for page in pages if self._pages[page]]
        deleted = [page for page in pages if not self._pages[page] and page in self._page_etags]
        stored_pages = sorted({*self._page_etags, *written} - {*deleted})

        fields = {**_dumped(self.head), **self._page_fields(_HEAD), "pages": stored_pages}
        if fields == self._saved and not written:
            return

        body = _body(self._id, fields)
        operations: list[Operation] = [Replace(self._id, body, self.etag) if self.etag else Create(self._id, body)]
        for page in written:
            id = self._page_id(page)
            operations.append(Upsert(id, _body(id, self._page_fields(page))))
        operations += [Delete(self._page_id(page), self._page_etags.pop(page)) for page in deleted]

        self.etag, *etags = await self._store.commit(self._partition, operations)
        self._page_etags.update(zip(written, etags, strict=False))
        self._saved = fields

    async def _load(self, head: Document, bookmark: str | None) -> None:
        fields = head.body[_FIELD]
        if fields["format"] != FORMAT:
            raise Unresolved(f"The timer's record {self._id} was written by a newer release. Upgrade the library.")

        self.head = Head.model_validate(fields)
        self.etag = head.etag
        self._saved = fields
        self._load_page(_HEAD, fields)

        for pages in batched(fields["pages"], MAX_DOCUMENTS_PER_READ):
            found = await self._store.read_many(self._partition, list(map(self._page_id, pages)), bookmark=bookmark)
            for page in pages:
                # A page is missing if a writer has just emptied it. The head's ETag is then outdated too.
                if document := found.get(self._page_id(page)):
                    self._load_page(page, document.body[_FIELD])
                    self._page_etags[page] = document.etag

    def _load_page(self, page: int, fields: Mapping[str, Any]) -> None:
        self._pages[page] = {}
        for step in map(Step.model_validate, fields["steps"]):
            self._put(step, page)

    def _put(self, step: Step, page: int) -> None:
        if duplicate := self.find(step.partition, step.due):
            self.replace(duplicate, None)
        self._pages.setdefault(page, {})[step.partition, step.due] = step
        self._places.setdefault(step.partition, {})[step.due] = page

    def _page_fields(self, page: int) -> dict[str, Any]:
        return {"format": FORMAT, "steps": list(map(_dumped, self._pages[page].values()))}

    def _page_id(self, page: int) -> str:
        return f"{self._id}-{page}"


def partition_name(key: PartitionKey, timer: str) -> str:
    """Return the value of each text level in the partition key of a timer's record."""
    return _id_of(timer) if key.includes_id else timer


def _id_of(timer: str) -> str:
    return RECORD_PREFIX + sha256(timer.encode()).hexdigest()[:40]


def _dumped(part: Stored) -> dict[str, Any]:
    return part.model_dump(mode="json", by_alias=True, exclude_defaults=True)


def _body(id: str, fields: Mapping[str, Any]) -> dict[str, Any]:
    return {"id": id, "type": _TYPE, _FIELD: fields}
