"""Reads the app's documents with the Cosmos DB SDK, and reduces them to effects that can be counted."""

from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple, cast

from azure.core.pipeline.transport import AioHttpTransport
from azure.cosmos.aio import CosmosClient, DatabaseProxy

PAGE_SIZE = 1000
MARKER_FIELDS = ("consumer", "messageId", "deliveryAttempt", "claim")
"""The checks need no others, and a large run leaves more than 100,000 markers."""


class Effect(NamedTuple):
    """One write that a message must cause. It is identified by its content, so a copy under another id is equal."""

    kind: str
    partition: str
    content: str = ""


@dataclass(frozen=True, slots=True)
class Document:
    container: str
    partition: str
    content: dict[str, Any]

    @property
    def kind(self) -> str:
        return str(self.content.get("type"))

    @property
    def marker(self) -> dict[str, Any]:
        """The deduplication marker, which is a document of its own or part of an entity. Empty if there is none."""
        return self.content.get("marker") or {}


def cosmos_client(connection_string: str) -> CosmosClient:
    transport = AioHttpTransport(use_env_settings=False)  # Proxy settings must not apply to a local address.
    return CosmosClient.from_connection_string(connection_string, transport=transport)


async def read_documents(database: DatabaseProxy, container: str, partition_field: str) -> list[Document]:
    """Read a whole container, except the attempt records that a killed worker leaves until their TTL ends."""
    documents = []
    client = database.get_container_client(container)
    async for item in client.query_items("SELECT * FROM c", max_item_count=PAGE_SIZE, continuation_token_limit=4):
        if item.get("type") == "attemptRecords":
            continue
        content = business_fields(item)
        if item.get("marker"):
            content["marker"] = {name: value for name, value in item["marker"].items() if name in MARKER_FIELDS}
        documents.append(Document(container, str(item.get(partition_field)), content))
    return documents


def business_fields(item: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in item.items() if not name.startswith("_") and name != "marker"}


async def count_documents(database: DatabaseProxy, containers: Iterable[str], query: str) -> int:
    """Run a `SELECT VALUE COUNT` query in each container, and add up the results."""
    counts = [
        cast("int", count)  # The SDK declares documents, but SELECT VALUE returns scalars.
        for container in containers
        async for count in database.get_container_client(container).query_items(query, continuation_token_limit=4)
    ]
    return sum(counts)


def split_by_owner(
    documents: Sequence[Document], consumers: Collection[str], kinds: Collection[str]
) -> tuple[list[Document], Counter[str]]:
    """Return the documents of these consumers, which write these kinds, and the number that each other consumer has.

    A marker names its consumer. A document of an unknown kind belongs to another consumer only if that has left a
    marker in the same partition.
    """
    neighbours = {
        (each.container, each.partition): each.marker["consumer"]
        for each in documents
        if each.marker and each.marker["consumer"] not in consumers
    }
    own = []
    others: Counter[str] = Counter()
    for document in documents:
        owner = None
        if document.kind == "marker":
            owner = document.marker.get("consumer")
        elif document.kind not in kinds:
            owner = neighbours.get((document.container, document.partition))
        if owner is None or owner in consumers:
            own.append(document)
        else:
            others[owner] += 1
    return own, others


def count_kinds(effects: Counter[Effect]) -> Counter[str]:
    return Counter(effect.kind for effect in effects.elements())
