"""Declares where a message's version is. `ordering/versions.py` compares the versions."""

from collections.abc import Callable
from dataclasses import dataclass

from ..delivery import Delivery

type _Select = Callable[[Delivery], object]


def whole_partition(delivery: Delivery) -> str:  # noqa: ARG001 - `Versions.entity` needs this signature
    """Name the counter that all messages of a partition share."""
    return ""


@dataclass(frozen=True, slots=True)
class Versions:
    """Declares where a message's version is, so that older messages are dropped.

    In an `on_*` decorator, `of` and `entity` each take the name of a message field, the name of a route parameter, or a
    function of the `Delivery`.
    """

    of: str | _Select
    """The message's version: an increasing whole number of up to 64 bits, or a datetime. Either may be a string.

    A message whose time is more than a day ahead is rejected.
    """
    entity: str | _Select | tuple[str | _Select, ...] = whole_partition
    """The id of the thing that has versions, such as an order. The library remembers the last version for each id,
    separately for each consumer and partition.

    Required. If a partition is one entity, pass the field that `partition=` names. If the id has several parts, pass a
    tuple, such as `("carrier", "parcel")`.
    """
    strict: bool = False
    """If true, versions start at 1 and each message waits for its predecessor. Otherwise gaps are allowed."""

    def __post_init__(self) -> None:
        # The recorded keys describe a tuple of one part as they describe that part, so both must name the same counter.
        if isinstance(self.entity, tuple | list):
            parts = tuple(self.entity)
            object.__setattr__(self, "entity", parts[0] if len(parts) == 1 else parts)
