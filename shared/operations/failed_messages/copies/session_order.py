"""Sorts the messages that `dead-letters resubmit` sends, so that a blocked session gets them in its own order.

The same documents show whether a session will drop a copy, because an operator has given its message up.
"""

import math
from collections import OrderedDict, defaultdict
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, NamedTuple

from ....app import Declared
from ....idempotency import AfterRejection, Delivery, IdempotentConsumer
from ....idempotency.database.store import Body, Store, read_latest
from ....idempotency.ordering.backlog import Address, entries_of
from ....idempotency.ordering.early_versions import EARLY_VERSION, StrictVersion, waits_for
from ....idempotency.ordering.missing import (
    RESUBMITTED_TO,
    Entry,
    Name,
    before_renaming,
    is_same,
    label_of,
    names_of,
    position,
)
from ....idempotency.ordering.session_documents import SessionDocument, SessionDocuments, address_of, list_of, lists_for
from ....idempotency.processing.identification import partition_of, strict_version_of
from ...commands import LIST_SESSIONS
from ...next_steps import OTHERS_GET_IT
from ...risks import RiskKind
from ..identification import documents_at, entry_of
from .dropped_copies import KEPT
from .prediction import Advice, Prediction


class _Turn(NamedTuple):
    """Sorts a session's own entries first, then its partition's, and then other messages."""

    is_in_partition_list: bool = True
    number: int = 0
    version: float = math.inf
    """A missing version has the number of the entry that waits for it, and so comes just before that."""


class _Awaited:
    """What one session will still wait for once the copies that are planned so far have been processed."""

    def __init__(self, entries: Sequence[Entry] = ()) -> None:
        self.entries = OrderedDict(enumerate(entries))
        self.length = len(entries)
        self._numbers: dict[Name, list[int]] = defaultdict(list)
        for number, entry in self.entries.items():
            for name in names_of(entry):
                self._numbers[name].append(number)
        self._early = [(number, entry) for number, entry in self.entries.items() if EARLY_VERSION in entry]

    @property
    def first(self) -> int | None:
        return next(iter(self.entries), None)

    def waiting_for(self, version: StrictVersion | None) -> int | None:
        """Return the number of the first entry that waits for this strict version."""
        waiting = (number for number, entry in self._early if number in self.entries and waits_for(entry, version))
        return next(waiting, None)

    def number_of(self, message: Entry, delivery: Delivery) -> int | None:
        original = before_renaming(delivery)
        if original and self.first is not None and is_same(self.entries[self.first], original):
            return self.first

        names = names_of(message) + names_of(original or {})
        named = {number for name in names for number in self._numbers.get(name, ())}
        candidates = sorted(number for number in (*named, self.first) if number is not None and number in self.entries)
        index = position([self.entries[number] for number in candidates], message, delivery)
        return None if index is None else candidates[index]


class SessionOrder:
    def __init__(self, declared: Declared) -> None:
        self._consumer = declared.consumer
        self._awaited: dict[Address, _Awaited] = {}
        self._documents: dict[Address, SessionDocument] = {}

    async def plan(
        self,
        messages: Sequence[Sequence[Delivery]],
        predictions: Sequence[Prediction],
        judge: Callable[[int, Prediction], Prediction],
    ) -> list[tuple[int, Prediction]]:
        """Return an (index, prediction) pair for each message, in the order in which the messages must be resent.

        `predictions` says whether each message should be resent. A prediction is changed to SKIP (do not resend) if an
        earlier failed message would still block the message's Service Bus session. `judge` gets the index and the
        prediction of each message, and skips it if its copy is too risky. The session then keeps waiting for it.
        """
        consumer = self._consumer
        if not consumer.sessions:
            return [(index, judge(index, prediction)) for index, prediction in enumerate(predictions)]
        await self._read_lists(consumer, [delivery for message in messages for delivery in message])

        def turn(index: int) -> _Turn:
            return self._turn_of(consumer, messages[index][0]) if messages[index] else _Turn()

        # An ignored message must not take the place of a wanted one that has the same id.
        order = sorted(range(len(messages)), key=lambda index: (turn(index), predictions[index].is_ignored))
        planned = []
        for index in order:
            message, prediction = messages[index], predictions[index]
            if prediction.advice is Advice.SEND:
                judged = judge(index, await self.with_giving_up(prediction, message))
                prediction = self._advance(consumer, message, judged)
            else:  # A processed message gets a copy only if its session waits for it.
                prediction = judge(index, self._advance(consumer, message, prediction))
            planned.append((index, prediction))
        return planned

    @property
    def can_drop(self) -> bool:
        """Whether the consumer blocks its sessions, so that an operator can give up their messages."""
        line = self._consumer.sessions
        return line is not None and line.after_rejection is AfterRejection.STOP

    async def dropped(self, messages: Sequence[Sequence[Delivery]]) -> list[list[bool]]:
        """Return for each event of each message whether the app drops its copy, because an operator has given it up."""
        if not self.can_drop:
            return [[False] * len(message) for message in messages]

        consumer = self._consumer
        await self._read_lists(consumer, [delivery for message in messages for delivery in message])
        return [[await self._is_dropped(consumer, delivery) for delivery in message] for message in messages]

    async def with_giving_up(self, prediction: Prediction, message: Sequence[Delivery]) -> Prediction:
        """Say if the app will drop a copy of this message. Dropping one event of a batch is what was asked for."""
        [dropped] = await self.dropped([message])
        if not any(dropped):
            return prediction

        what = "this message" if all(dropped) else "an event of this batch"
        text = (
            f"An operator has given up {what}, so the app will not apply it, even with edits. If it is still needed, "
            f"have the producer send it again. {OTHERS_GET_IT} {KEPT}"
        )
        return prediction.with_risk(RiskKind.DROPPED_COPY, text) if all(dropped) else prediction.with_remark(text)

    async def _is_dropped(self, consumer: IdempotentConsumer[Any], delivery: Delivery) -> bool:
        documents = [self._documents[address] for address in _lists_for(consumer, delivery)]
        if not any(document.passed_over for document in documents):
            return False
        copy = replace(delivery, properties={**delivery.properties, RESUBMITTED_TO: consumer.name})
        return await SessionDocuments(documents[0], documents[-1]).drops(entry_of(consumer, copy), copy)

    async def _read_lists(self, consumer: IdempotentConsumer[Any], deliveries: Sequence[Delivery]) -> None:
        addresses = {address for delivery in deliveries for address in _lists_for(consumer, delivery)}
        unread = {(address.partition, address.id): address for address in addresses - self._awaited.keys()}
        found = await documents_at(consumer.store, unread)
        for place, address in unread.items():
            body = found[place].body if place in found else None
            self._documents[address] = SessionDocument(address, body, partial(_read, consumer.store, address))
            self._awaited[address] = _Awaited(await entries_of(consumer.store, address, list_of(body)))

    def _turn_of(self, consumer: IdempotentConsumer[Any], delivery: Delivery) -> _Turn:
        version = strict_version_of(consumer, delivery)
        turn = _Turn()
        for address in _lists_for(consumer, delivery):
            awaited = self._awaited[address]
            number = awaited.number_of(entry_of(consumer, delivery), delivery)
            waiting = awaited.waiting_for(version)
            if version and waiting is not None and (number is None or waiting < number):
                return _Turn(not address.session_id, waiting, version.number)

            turn = _Turn(not address.session_id, awaited.length if number is None else number)
            if number is not None:
                break
        return turn

    def _advance(
        self, consumer: IdempotentConsumer[Any], message: Sequence[Delivery], prediction: Prediction
    ) -> Prediction:
        for delivery in message if prediction.advice is not Advice.SKIP else ():
            awaited, number = self._locate(consumer, delivery)
            first = awaited.first
            if number is not None and prediction.is_ignored and awaited.entries[number]["key"]:
                why = "Its session may wait for another message with its id. Repair the session instead."
                return Prediction(Advice.SKIP, why, remedy=LIST_SESSIONS)
            if number is not None and prediction.advice is Advice.DONE:
                del awaited.entries[number]
                cause = "The consumer ignores messages of this type" if prediction.is_ignored else "Already processed"
                return Prediction(
                    Advice.SEND, f"{cause}. A copy is sent only so that its session stops waiting for it."
                )
            if first is None:
                continue
            if number == first or waits_for(awaited.entries[first], strict_version_of(consumer, delivery)):
                if number is not None:
                    del awaited.entries[number]
            elif prediction.advice is Advice.SEND:
                why = f"Blocked: its session waits for {label_of(awaited.entries[first])}. Repair the session instead."
                return Prediction(Advice.SKIP, why, remedy=LIST_SESSIONS)
        return prediction

    def _locate(self, consumer: IdempotentConsumer[Any], delivery: Delivery) -> tuple[_Awaited, int | None]:
        """Return the list that blocks the delivery's session, and the number of its entry there."""
        lists = [self._awaited[address] for address in _lists_for(consumer, delivery)]
        awaited = next((awaited for awaited in lists if awaited.entries), _Awaited())
        return awaited, awaited.number_of(entry_of(consumer, delivery), delivery)


async def _read(store: Store, address: Address, id: str) -> Body | None:
    document = await read_latest(store, address.partition, id)
    return document.body if document else None


def _lists_for(consumer: IdempotentConsumer[Any], delivery: Delivery) -> list[Address]:
    partition = partition_of(consumer, delivery, even_if_ignored=True)
    return lists_for(address_of(consumer.name, partition, delivery.session_id)) if partition else []
