"""Drops a message that arrives after a message with a newer version.

The latest version is stored in a document in the markers' partition, and is committed with the handler's writes. If two
workers race, only one of them can therefore commit. This costs one read before the commit.
"""

import hashlib
import json
from collections.abc import Callable
from dataclasses import dataclass
from typing import cast
from uuid import UUID

from ..diagnostics.mistakes import current_mistakes
from ..documents.unit_of_work import UnitOfWork
from ..errors import FingerprintMismatch, NoStableKey, Superseded, TransientFailure
from ..identity.delivery import Delivery
from ..identity.fingerprint import Fingerprint
from ..identity.named import named
from .version_numbers import version_fields, version_number, version_or_time

type _Select = Callable[[Delivery], object]


def whole_partition(delivery: Delivery) -> str:  # noqa: ARG001 - `Versions.entity` needs this signature
    """Name the counter that all messages of a partition share."""
    return ""


@dataclass(frozen=True, slots=True)
class Versions:
    """Declares where a message's version is, so that older messages are dropped.

    `of` and `entity` are functions of the `Delivery`. In an `on_*` decorator, they can also name a message field or a
    route parameter.
    """

    of: str | _Select
    """The message's version: an increasing whole number of up to 64 bits, or a datetime. Either may be a string."""
    entity: str | _Select = whole_partition
    """The id of what the version counts, such as an order. Each entity in a partition has its own counter.

    The default is one counter for the whole partition. To say that this is intended, name the partition's own field,
    or pass a function that returns the empty string.
    """
    strict: bool = False
    """If true, versions start at 1 and each message waits for its predecessor. Otherwise gaps are allowed."""


def checked_version(value: object, *, strict: bool) -> int:
    """Return a message's version as a number. Raises `NoStableKey` if it is unusable."""
    version = version_number(value) if strict else version_or_time(value)
    if version is None or version < 0:
        or_time = "" if strict else ", or a date and time from 1970 on"
        raise NoStableKey(f"The message has no usable version. It must be a whole number from 0 to 2^64 - 1{or_time}.")
    return version


def entity_name(field: str, value: object) -> str:
    """Return the entity that a field's value names. 7 and "7" are the same. Raises `NoStableKey` if there is none."""
    return named(str(value) if type(value) is int else value, f"versioned entity {field!r}")


async def advance(
    versions: Versions, consumer: str, delivery: Delivery, fingerprint: Fingerprint, work: UnitOfWork
) -> None:
    """Stage the message's version as the latest version.

    Raises `Superseded` for an older version or a copy of the latest one, and `FingerprintMismatch` if the latest
    version had different content. Raises `TransientFailure` in strict mode while an earlier version is missing, and
    `NoStableKey` if the message has no usable version.
    """
    version = checked_version(cast(_Select, versions.of)(delivery), strict=versions.strict)
    selected = cast(_Select, versions.entity)(delivery)
    if selected is None:
        current_mistakes().report(
            f"The entity= function of consumer {consumer!r} returned None, so all such messages of a partition share "
            "one version counter. Name the field instead, which rejects a message that lacks it."
        )
    # Any other JSON value is kept as it is, because stored counters are named after it.
    entity = cast(str, str(selected) if isinstance(selected, UUID) else selected)
    id = _id(consumer, entity)
    last = await work.get(id)
    if last and version < int(last["version"]):
        raise Superseded(f"Version {version} is older than the stored version {last['version']}.")
    if last and version == int(last["version"]):
        if last["fingerprint"] != str(fingerprint):
            raise FingerprintMismatch(f"Version {version} was processed with different content. Check the producer.")
        raise Superseded(f"Version {version} was already applied.")
    expected = int(last["version"]) + 1 if last else 1
    if versions.strict and version > expected:
        gap = TransientFailure(f"Version {expected} has not arrived; version {version} is waiting for it.")
        gap.waits_for = f"version {expected} of {entity or 'the entity'} in partition {work.origin.partition}"
        raise gap
    document = {"id": id, "type": "version", "consumer": consumer, "entity": entity}
    (work.replace if last else work.create)(document | version_fields(version) | {"fingerprint": str(fingerprint)})


def _id(consumer: str, entity: str) -> str:
    """Return the id of the version document. The names are hashed, because they may not be valid in an id."""
    return "version-" + hashlib.sha256(json.dumps([consumer, entity]).encode()).hexdigest()[:40]
