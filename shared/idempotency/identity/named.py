"""What a message is asked to name: a partition, an entity. It is the message's fault when it does not."""

from ..errors import NoStableKey, TooLarge
from ..partition_key import partition_key_of

_MAX_PARTITION_BYTES = 2048
"""Longest partition key value of Cosmos DB (Microsoft Learn, "Azure Cosmos DB service quotas")."""


def named(value: object, what: str) -> str:
    """A non-empty text that can be stored.

    Raises `NoStableKey` for any other value that JSON knows, since a message brought it, and `TypeError` for one that
    no message can have brought. `what`: how people call it.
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


def named_partition(value: object, store: object = None) -> str:
    """The string for a value of the store's partition key. Raises as `named` does, and `TooLarge`."""
    key = partition_key_of(store)
    if key and (not key.is_string or type(value) in (int, float)):
        try:
            value = key.text(value)
        except ValueError as error:
            raise NoStableKey(f"The message has no usable partition. {error}") from None
    partition = named(value, "partition")
    if (size := len(partition.encode())) > _MAX_PARTITION_BYTES:
        raise TooLarge(f"The message's partition key has {size} bytes; the limit is {_MAX_PARTITION_BYTES}.")
    return partition
