"""Store errors that are reported to operators."""

from ..idempotency import TransientFailure


class ContainerUnusable(Exception):
    """A container is inaccessible or unsuitable for deduplication. The message names each problem and its remedy."""


class PartitionFull(TransientFailure):
    """A logical partition has reached its storage limit. Its messages are retried until an operator frees space."""


class TableError(Exception):
    """The cause of a `TransientFailure` of Table storage. `status_code` is 0 if there was no response."""

    def __init__(self, message: str, status_code: int) -> None:
        super().__init__(message)
        self.status_code = status_code
