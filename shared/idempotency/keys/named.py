"""Validates the partition key value and entity id that a message supplies. An invalid value rejects the message."""

from ..database.partition_key import PartitionKey
from ..database.store import Store
from ..diagnostics.description import Description
from ..errors import NoStableKey, TooLarge

_MAX_PARTITION_BYTES = 2048
"""The maximum size of a partition key value in Cosmos DB (Microsoft Learn, "Azure Cosmos DB service quotas")."""


def named(value: object, what: str) -> str:
    """Return `value` if it is a non-empty string that can be stored. `what` names the value in error messages.

    Raises `NoStableKey` for any other JSON value, because such a value came from the message. Raises `TypeError` for a
    type that no message can contain.
    """
    match value:
        case str() if value:
            try:
                value.encode()
            except UnicodeEncodeError:
                raise NoStableKey(f"The message's {what} is not valid Unicode.") from None
            return value
        case None | "":
            raise NoStableKey(f"The message has no {what}.")
        case bool() | int() | float() | list() | dict():
            raise NoStableKey(f"The message's {what} must be a string, not {type(value).__name__}.")
    raise TypeError(f"The {what} must be a str, not {type(value).__name__}.")


def named_partition(value: object, store: Store) -> str:
    """Convert a partition key value to the string that represents it. Raises the errors of `named`, and `TooLarge`."""
    key = PartitionKey.parse(store.partition_property)
    if not key.is_string or type(value) in (int, float):
        try:
            value = key.text(value)
        except ValueError as error:
            description = Description(
                f"The message has no usable partition. {error}",
                for_client="A value that says whom or what the request concerns has the wrong type or form.",
            )
            raise NoStableKey(description) from None

    partition = named(value, "partition")
    size = len(partition.encode())
    if size > _MAX_PARTITION_BYTES:
        raise TooLarge(f"The message's partition key has {size} bytes; the limit is {_MAX_PARTITION_BYTES}.")
    return partition
