"""Drops a message that arrives after a message with a newer version.

The latest version is stored in a document in the markers' partition, and is committed with the handler's writes. If two
workers race, only one of them can therefore commit. This costs one read before the commit.
"""

import hashlib
import json
from collections.abc import Callable
from dataclasses import dataclass

from ..documents.unit_of_work import UnitOfWork
from ..errors import FingerprintMismatch, NoStableKey, Superseded, TransientFailure
from ..identity.delivery import Delivery
from ..identity.fingerprint import Fingerprint
from .version_numbers import version_fields, version_number


def _whole_partition(delivery: Delivery) -> str:  # noqa: ARG001 - `Versions.entity` needs this signature
    return ""


@dataclass(frozen=True, slots=True)
class Versions:
    """Declares where a message's version is, so that older messages are dropped."""

    of: Callable[[Delivery], object]
    """Returns the message's version: an increasing whole number of up to 64 bits, or its digits as a string."""
    entity: Callable[[Delivery], str] = _whole_partition
    """Returns the name of the versioned entity. Set it if a partition holds several entities."""
    strict: bool = False
    """If true, versions start at 1 and each message waits for its predecessor. Otherwise gaps are allowed."""


async def advance(
    versions: Versions, consumer: str, delivery: Delivery, fingerprint: Fingerprint, work: UnitOfWork
) -> None:
    """Stage the message's version as the latest version.

    Raises `Superseded` for an older version or a copy of the latest one, and `FingerprintMismatch` if the latest
    version had different content. Raises `TransientFailure` in strict mode while an earlier version is missing, and
    `NoStableKey` if the message has no usable version.
    """
    version = version_number(versions.of(delivery))
    if version is None or version < 0:
        raise NoStableKey("The message has no usable version. It must be a whole number from 0 to 2^64 - 1.")
    entity = versions.entity(delivery)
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
