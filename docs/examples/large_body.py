"""Consumes a message that points to a large body in a blob, which is known as the claim-check pattern.

The library compares only the message, so the producer names each blob after the SHA-256 hash of its content, and
uploads it before it sends the message. Do not delete the blob in the handler, which runs again if its commit fails.
Let a lifecycle rule delete it after the retention, when the message can no longer be resubmitted.

The producer sets the subject `StatementIssued`. The app needs Storage Blob Data Reader on the container.
"""

import hashlib
import json

from azure.core.exceptions import AzureError, ResourceNotFoundError
from azure.identity import DefaultAzureCredential
from azure.storage.blob import ContainerClient
from idempotent_consumers import Refused, SyncUnitOfWork
from idempotent_consumers.app import IdempotentApp
from pydantic import BaseModel, Field

MAX_BYTES = 50_000_000
API_VERSION = "2024-08-04"  # Azurite refuses the SDK's default, which is newer than any that it knows.

app = IdempotentApp(database="shop")
suppliers = app.container("suppliers", partition_key="/supplierId")
bodies_url = app.setting("BodiesContainerUrl")
bodies = app.dependency(
    lambda: ContainerClient.from_container_url(
        bodies_url.value, DefaultAzureCredential(), api_version=API_VERSION, read_timeout=20
    ),
    close=lambda client: client.close(),
)


class Statement(BaseModel):
    statement_id: str
    supplier_id: str
    sha256: str = Field(pattern="^[0-9a-f]{64}$")


@app.on_queue(
    "statements",
    subject="StatementIssued",
    container=suppliers,
    partition="supplier_id",
    identity="statement_id",
    transient=[AzureError],
)
def add_statement(statement: Statement, work: SyncUnitOfWork) -> None:
    try:
        body = bodies.value.download_blob(statement.sha256, offset=0, length=MAX_BYTES).readall()
    except ResourceNotFoundError:
        raise Refused("The statement's blob does not exist.") from None
    if hashlib.sha256(body).hexdigest() != statement.sha256:
        raise Refused("The statement's blob is too large, or has other content.")
    cents = sum(line["cents"] for line in json.loads(body))
    owed = work.get("owed") or {"id": "owed", "cents": 0}
    work.upsert(owed | {"cents": owed["cents"] + cents})
