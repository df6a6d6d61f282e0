"""Holds the options that were passed to an `on_*` decorator, as typed fields. `options.py` documents each of them."""

from collections.abc import AsyncGenerator, Awaitable, Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any

import azure.functions as func

from ...idempotency import (
    AfterRejection,
    Claims,
    Delivery,
    Destination,
    Effect,
    Holding,
    Occurrence,
    Property,
    Versions,
)
from ...timers.timetable import Every
from ...transports.http_answers import Respond
from ..handles.handles import Container
from ..options import Selector


@dataclass(frozen=True, kw_only=True, eq=False, repr=False)
class DeclaredOptions:
    """The options of all triggers. A field is None if its option was omitted."""

    container: Container
    partition: Selector | tuple[Selector, ...] | None = None
    name: str | None = None
    function_name: str | None = None
    parse: Callable[[Delivery], Any] | None = None
    identity: Selector | Sequence[Selector] | None = None
    fingerprint: Callable[[Delivery], bytes] | None = None
    legacy_markers: bool | None = None
    meaning: Callable[[Delivery], Sequence[Property]] | None = None
    publishes: Sequence[Destination] | None = None
    effects: Sequence[Effect] | None = None
    claims: Claims | None = None
    entity_id: Selector | None = None
    versions: Versions | None = None
    retention: timedelta | None = None
    max_body_bytes: int | None = None
    holding: Holding | None = None
    timeout: timedelta | float | None = None
    check_first: bool | None = None
    transient: Sequence[type[Exception]] | None = None
    cache_size: int | None = None
    subject: str | Sequence[str] | None = None
    subject_from: Callable[[Delivery], object] | None = None
    ignore: Sequence[str] | None = None
    latest_state: bool | None = None
    renamed_from: str | None = None
    trust_original_message_id: bool | None = None
    sessions: bool | None = None
    after_rejection: AfterRejection | None = None
    consumer_group: str | None = None
    keyless: bool | None = None
    auth_level: func.AuthLevel | None = None
    headers: Collection[str] | None = None
    credential_parameters: Collection[str] | None = None
    caller: Callable[[func.HttpRequest], str | Awaitable[str | None] | None] | None = None
    methods: Sequence[str] | None = None
    status: int | None = None
    respond: Respond | None = None
    verify: Callable[[func.HttpRequest], bool | Awaitable[bool]] | None = None
    allowed_origins: Collection[str] | None = None
    handshake: Callable[[func.HttpRequest], func.HttpResponse | Awaitable[func.HttpResponse | None] | None] | None = (
        None
    )
    for_each: Mapping[str, object] | None = None
    max_concurrency: int | None = None
    filter_is_fixed: bool | None = None
    catch_up: bool | None = None
    every: Every | None = None
    due: Callable[[datetime], AsyncGenerator[Occurrence]] | None = None

    @property
    def subjects(self) -> tuple[str, ...]:
        return (self.subject,) if isinstance(self.subject, str) else tuple(dict.fromkeys(self.subject or ()))

    @property
    def partition_fields(self) -> list[str]:
        """The message fields that `partition=` names."""
        return [level for level in parts_of(self.partition) if isinstance(level, str)]

    def passed(self) -> dict[str, Any]:
        """Return the options that were passed, by name."""
        return given(**vars(self))


def parts_of(option: object) -> list[Any]:
    """Return the parts of an option that takes one selector or several."""
    return list(option) if isinstance(option, tuple | list) else [option]


def given(**values: object) -> dict[str, Any]:
    """Return the values that are not None, so that a callee's other parameters keep their defaults."""
    return {name: value for name, value in values.items() if value is not None}
