"""The cross-partition queries of a store that has no index."""

from typing import NoReturn


class Unindexed:
    """A mixin whose cross-partition query methods all raise `NotImplementedError`."""

    __slots__ = ()

    def _refuse(self, *_arguments: object, **_options: object) -> NoReturn:
        raise NotImplementedError(
            "Table storage has no index for queries across partitions. Read by partition, or use app.container(...)."
        )

    unsent = claimed = lowest = highest = having = _refuse
