"""Lets a missing strict version enter the session that its successor has blocked.

Version 3 waits for version 2 in vain, is rejected, and blocks its session. Version 2 would then wait behind it, so that
neither could ever run. The entry of version 3 therefore records which versions it waited for. While that entry is the
first, those versions pass it, and their counter keeps them in order. No other message passes a gap.

Releases up to 0.11.0 ignore the record, and do not remove it. One that is out of date is harmless, because the counter
drops a version that it has already applied.
"""

from typing import NamedTuple

from .missing import Entry

EARLY_VERSION = "earlyVersion"
"""The field of an entry whose message was rejected while it waited for earlier versions."""


class StrictVersion(NamedTuple):
    counter: str
    """The id of its entity's version document."""
    number: int


def early_version(own: StrictVersion, first_missing: int) -> dict[str, str]:
    """Return the value of the field. It has strings, because Cosmos DB rounds integers above 2^53."""
    return {"counter": own.counter, "version": str(own.number), "firstMissing": str(first_missing)}


def counter_of(entry: Entry) -> str | None:
    """Return the id of the counter for which an entry waits, if it waits for one."""
    return entry[EARLY_VERSION]["counter"] if EARLY_VERSION in entry else None


def waits_for(entry: Entry, version: StrictVersion | None) -> bool:
    """Whether this version was missing when the entry's message was rejected."""
    if version is None or version.counter != counter_of(entry):
        return False
    early = entry[EARLY_VERSION]
    return int(early["firstMissing"]) <= version.number < int(early["version"])
