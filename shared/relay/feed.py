"""The change feed's end of the relay: a page of documents becomes messages to send.

A page is never split within a commit, but the documents of one commit come in no promised order; each message carries
its own place. Everything else that changes in the container comes along, and costs a look. What is marked comes back
once more, and so does whatever is written beside it.

A page whose function raises is passed by the checkpoint, that is lost to the feed, unless the trigger's retry policy
never gives up. And even that ends with the instance: hence `sweep`.
"""

from collections.abc import Mapping, Sequence

import azure.functions as func

from ..idempotency import Unsent
from ..idempotency.partition_key import PartitionKey
from .relay import OutboxRelay

_WITHOUT_END = -1
"""`max_retry_count` of a policy that never gives up."""


class PagesAreLost(Exception):
    """The trigger gives up on pages: what fails waits for the sweep."""


async def relay(outbox: OutboxRelay, documents: Sequence[func.Document], context: func.Context) -> None:
    """Send what a page brings. Raises what `OutboxRelay.relay` raises, and `PagesAreLost` once the page is done."""
    entries = entries_in(documents, outbox.partition_property)
    with outbox.observe(outbox.container, entries):
        await outbox.relay(entries, repeated=context.retry_context.retry_count > 0)
    if context.retry_context.max_retry_count != _WITHOUT_END:
        raise PagesAreLost(
            f"The change feed trigger of {outbox.container} has no unlimited retry policy, so a failed page would "
            'wait for a sweep. This page was sent. Put @app.retry(strategy="exponential_backoff", '
            'max_retry_count="-1", minimum_interval="00:00:01", maximum_interval="00:01:00") between the trigger '
            "and the function."
        )


def entries_in(documents: Sequence[func.Document], partition_property: str) -> list[Unsent]:
    """The messages to send among the documents of a page, in the order in which they were committed."""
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
    except ValueError:  # another application's document; an outgoing message also carries its partition inside
        return ""
