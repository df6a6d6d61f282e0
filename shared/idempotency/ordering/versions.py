"""Messages that carry a version: an older one, come late, changes nothing.

The last version is kept in a document beside the markers and written with whatever the message causes, so that of two
workers only one can be right. That costs a read before the commit.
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


def _whole_partition(delivery: Delivery) -> str:  # noqa: ARG001 - the signature of a declaration
    return ""


@dataclass(frozen=True, slots=True)
class Versions:
    """Declares where a message's version is, so that older messages are dropped."""

    of: Callable[[Delivery], object]
    """The message's version: an increasing whole number of up to 64 bits, or its digits as a string."""
    entity: Callable[[Delivery], str] = _whole_partition
    """Names the versioned entity, if a partition holds several."""
    strict: bool = False
    """If true, versions start at 1 and each message waits for its predecessor. Otherwise gaps are allowed."""


async def advance(
    versions: Versions, consumer: str, delivery: Delivery, fingerprint: Fingerprint, work: UnitOfWork
) -> None:
    """Stage the message's version as the last one.

    Raises `Superseded` for an older one and for a copy of the last, `FingerprintMismatch` for other content under the
    last version, `TransientFailure` while one before it is missing, `NoStableKey` for a message without a version.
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
    awaited = int(last["version"]) + 1 if last else 1
    if versions.strict and version > awaited:
        gap = TransientFailure(f"Version {awaited} has not arrived; version {version} is waiting for it.")
        gap.waits_for = f"version {awaited} of {entity or 'the entity'} in partition {work.origin.partition}"
        raise gap
    document = {"id": id, "type": "version", "consumer": consumer, "entity": entity}
    (work.replace if last else work.create)(document | version_fields(version) | {"fingerprint": str(fingerprint)})


def _id(consumer: str, entity: str) -> str:
    """Neither of them is fit for an id."""
    return "version-" + hashlib.sha256(json.dumps([consumer, entity]).encode()).hexdigest()[:40]
