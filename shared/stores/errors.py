"""Store errors that only an operator can resolve."""

from ..idempotency import TransientFailure


class ContainerUnusable(Exception):
    """A container cannot support the guarantee. The message names each problem and its remedy."""


class PartitionFull(TransientFailure):
    """A logical partition has reached its storage limit. Its messages are retried until an operator frees space."""
