"""Finds the dead letters of the messages that blocked sessions wait for."""

from collections import defaultdict
from collections.abc import Container, Iterable, Iterator, Sequence
from typing import Any

from ....idempotency import Reason
from ....idempotency.ordering.backlog import Address
from ....idempotency.ordering.early_versions import StrictVersion, counter_of, waits_for
from ....idempotency.ordering.missing import Entry, Name, is_same, names_of
from ....idempotency.ordering.session_documents import address_of, lists_for
from ...failed_messages.model import FailedMessage

_INVALID = (Reason.MALFORMED, Reason.NO_STABLE_KEY, Reason.TOO_LARGE)


class MissingVersion(dict[str, Any]):
    """An entry for a dead letter that another entry waits for. No list has it in that place, so none can give it up."""


class AwaitedLetters:
    """An index of dead letters. An id alone would not do, because other sessions can use it too."""

    def __init__(self, letters: Iterable[FailedMessage] = ()) -> None:
        self._by_name: dict[tuple[Address, Name], dict[str, tuple[FailedMessage, Entry]]] = defaultdict(dict)
        self._unplaced: dict[str | None, dict[str, FailedMessage]] = defaultdict(dict)
        """By message id, the dead letters of sessions for which this command cannot compute a partition."""
        self._nameless: dict[str, dict[str, FailedMessage]] = defaultdict(dict)
        """By session id, the dead letters without a message id, for which this command cannot compute a key."""
        self._by_counter: dict[tuple[Address, str | None], dict[str, FailedMessage]] = defaultdict(dict)
        for letter in letters:
            self.add(letter)

    def add(self, letter: FailedMessage) -> None:
        if letter.session_id and not letter.session_entries:
            for id in {letter.message_id, *letter.aliases}:
                self._unplaced[id][letter.name] = letter
        if letter.session_id and not letter.message_id and not letter.keys:
            self._nameless[letter.session_id][letter.name] = letter
        for address, entry in _possible_entries(letter):
            for name in names_of(entry):
                self._by_name[address, name][letter.name] = letter, entry
        for counter in _counters(letter):
            self._by_counter[counter][letter.name] = letter

    def remove(self, letter: FailedMessage) -> None:
        for address, entry in _possible_entries(letter):
            for name in names_of(entry):
                self._by_name[address, name].pop(letter.name, None)
        for counter in _counters(letter):
            self._by_counter[counter].pop(letter.name, None)

    def with_missing_versions(self, address: Address, entries: Sequence[Entry]) -> list[Entry]:
        """Return the entries, each preceded by those strict versions that it waits for and that are dead letters."""
        return [each for entry in entries for each in (*self._missing_versions(address, entry), entry)]

    def _missing_versions(self, address: Address, waiting: Entry) -> list[MissingVersion]:
        found = defaultdict[StrictVersion, dict[FailedMessage, Entry]](dict)
        for letter in self._by_counter.get((address, counter_of(waiting)), {}).values():
            for partition, version, entry in letter.strict_versions:
                if partition == address.partition and waits_for(waiting, version):
                    found[version][letter] = entry

        missing = []
        for version in sorted(found):
            letter = one_to_send(sorted(found[version], key=lambda letter: letter.since))
            missing.append(MissingVersion(found[version][letter], reason=letter.reason))
        return missing

    def copies(self, address: Address, awaited: Entry) -> list[FailedMessage]:
        """Return all dead letters of one awaited message, oldest first."""
        found = {}
        for name in names_of(awaited):
            for letter, entry in self._by_name.get((address, name), {}).values():
                if is_same(awaited, entry):
                    found[letter.name] = letter
        return sorted(found.values(), key=lambda letter: letter.since)

    def unreadable(self, address: Address, awaited: Entry) -> list[FailedMessage]:
        """Return the consumer's dead letters that may be the awaited one, and that its code fails on here."""
        return [letter for letter in self._lookalikes(address, awaited) if consumer_of(letter) == address.consumer]

    def elsewhere(self, address: Address, awaited: Entry, consumers: Container[str]) -> list[FailedMessage]:
        """Return the dead letters with the awaited id in the entities that none of these `consumers` reads."""
        return [letter for letter in self._lookalikes(address, awaited) if consumer_of(letter) not in consumers]

    def _lookalikes(self, address: Address, awaited: Entry) -> Iterator[FailedMessage]:
        for letter in self._unplaced.get(awaited["messageId"], {}).values():
            # The app could not place such a message either, so it only shares the id.
            is_invalid = letter.reason in _INVALID and letter.reason != awaited["reason"]
            if address.session_id in (None, letter.session_id) and not is_invalid:
                yield letter

        # The session knows a message without an id by its identity, which only the deployed app may be able to read.
        if awaited["key"] and "bodyHash" not in awaited:
            for letter in self._nameless.get(address.session_id or address.partition, {}).values():
                is_placed_elsewhere = letter.session_entries and address not in lists_of(letter)
                if letter.reason == awaited["reason"] and not is_placed_elsewhere:
                    yield letter


def consumer_of(letter: FailedMessage) -> str:
    return letter.successor or letter.consumer


def lists_of(letter: FailedMessage) -> set[Address]:
    """Return the lists that could be waiting for a dead letter."""
    return {address for address, _ in _possible_entries(letter)}


def _possible_entries(letter: FailedMessage) -> Iterator[tuple[Address, Entry]]:
    for partition, entry in letter.session_entries:
        for address in lists_for(address_of(consumer_of(letter), partition, letter.session_id)):
            yield address, entry


def _counters(letter: FailedMessage) -> Iterator[tuple[Address, str]]:
    """Yield each list that could be waiting for one of a dead letter's strict versions, with that version's counter."""
    for partition, version, _ in letter.strict_versions:
        for address in lists_for(address_of(consumer_of(letter), partition, letter.session_id)):
            yield address, version.counter


def one_to_send(copies: Sequence[FailedMessage]) -> FailedMessage:
    """Choose the newest resubmitted copy, which has the operator's edits, or else the producer's first copy."""
    # An ignored message has no key, and must not take the place of a wanted one that has the same id.
    copies = [letter for letter in copies if letter.keys] or copies
    resubmitted = [each for each in copies if each.was_resubmitted]
    return resubmitted[-1] if resubmitted else copies[0]
