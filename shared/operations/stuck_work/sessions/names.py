"""Gives blocked sessions the names that operators see and type.

`consumer:partition/session` is one session that has a document of its own. As an argument, `consumer:partition` means
all lists of the partition. In output, it means the partition's own list or its only blocked session, so a session keeps
the name that releases up to 0.10.0 gave it.

`consumer:partition/` names the partition's own list beside other blocked sessions, so that `unblock` leaves those
blocked. A repair includes them, because that list can have their later messages.
"""

from collections.abc import Iterable
from urllib.parse import unquote

from ....idempotency.ordering.backlog import Address


def name_of(address: Address) -> str:
    name = f"{address.consumer}:{address.partition}"
    if not address.session_id:
        return name
    encoded = address.session_id.replace("%", "%25").replace("/", "%2F")
    return f"{name}/{encoded}"


def own_name_of(address: Address) -> str:
    """Return the name of the partition's own list that tells it from the partition's other lists."""
    return f"{name_of(address.of_partition)}/"


def names_for(address: Address) -> set[str]:
    """Return the arguments that select a list."""
    return {name_of(address), name_of(address.of_partition), own_name_of(address)}


def is_session_name(name: str, consumers: Iterable[str]) -> bool:
    """Whether an argument names a session of one of these consumers. Any other argument is the id of a message."""
    return any(name.startswith(f"{consumer}:") for consumer in consumers)


def meanings_of(consumer: str, name: str) -> list[Address]:
    """Return the lists that a name could stand for. A partition key value can contain a slash too."""
    whole = name.removeprefix(f"{consumer}:")
    partition, _, encoded = whole.rpartition("/")
    if partition:
        return [Address(consumer, whole), Address(consumer, partition, unquote(encoded) or None)]
    return [Address(consumer, whole)]
