"""Handles a change feed invocation: finds the outbox messages in a page of documents and sends them.

The change feed never splits a transactional batch across pages, but it delivers the batch's documents in any order.
Each outbox message therefore stores a sequence number. The feed also delivers every other change in the container,
including messages that were just marked as sent. Those documents are skipped.

If the function raises, the trigger still checkpoints past the page, unless its retry policy is unlimited. Even
unlimited retries end when the instance stops. A periodic query, `OutboxRelay.sweep`, finds and sends the messages that
are missed in these ways.
"""

from collections.abc import Mapping, Sequence

import azure.functions as func

from ..idempotency import Unsent
from ..idempotency.database.partition_key import PartitionKey
from .relay import OutboxRelay

_UNLIMITED_RETRIES = -1
"""The `max_retry_count` of a policy that retries forever."""


class PagesAreLost(Exception):
    """The change feed trigger has no unlimited retry policy, so it would skip a page of changes if the function failed.

    That page's messages would be delayed until the periodic query for unsent messages (the sweep) finds them.
    """


async def relay(outbox: OutboxRelay, documents: Sequence[func.Document], context: func.Context) -> None:
    """Send the outbox messages in a change feed page. Exceptions from `OutboxRelay.relay` propagate.

    Raises `PagesAreLost`, after sending, if the trigger has no unlimited retry policy.
    """
    entries = entries_in(documents, outbox.partition_property)
    with outbox.observe(outbox.container, entries):
        await outbox.relay(entries, repeated=context.retry_context.retry_count > 0)
    if context.retry_context.max_retry_count != _UNLIMITED_RETRIES:
        raise PagesAreLost(
            f"The change feed trigger of {outbox.container} has no unlimited retry policy, so a failed page would "
            'wait for a sweep. This page was sent. Put @app.retry(strategy="exponential_backoff", '
            'max_retry_count="-1", minimum_interval="00:00:01", maximum_interval="00:01:00") between the trigger '
            "and the function."
        )


def entries_in(documents: Sequence[func.Document], partition_property: str) -> list[Unsent]:
    """Return the unsent messages in a change feed page, in commit order."""
    found: list[tuple[int, int, Unsent]] = []
    for document in documents:
        body = dict(document) if document else {}
        entry = Unsent.read(body, partition=_partition_of(body, partition_property), etag=str(body.get("_etag")))
        if entry:
            transaction = body.get("_lsn")
            found.append((transaction if isinstance(transaction, int) else 0, entry.sequence, entry))
    return [entry for _, _, entry in sorted(found, key=lambda each: each[:2])]


def _partition_of(body: Mapping[str, object], partition_property: str) -> str:
    try:
        return PartitionKey.parse(partition_property).of(body)
    # A document without a valid partition key is not an error here. Outbox documents keep a copy of the value in
    # another field, which `Unsent.read` can use instead. The caller skips all other documents.
    except ValueError:
        return ""
