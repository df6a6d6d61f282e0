"""Consumes CloudEvents: uploads that Event Grid reports, and invoices that can come from several sources.

An upload through Data Lake Storage or SFTP raises two `BlobCreated` events with different ids, one of them for the file
while it is still empty. Give the Event Grid subscription an advanced filter on `data.api` that excludes `CreateFile`,
`SftpCreate` and `SftpWrite`.

This app needs the file [`ids.py`](documents.md#ids-from-text).
"""

from typing import Any
from urllib.parse import quote

from idempotent_consumers import Delivery, Malformed, Refused, UnitOfWork
from idempotent_consumers.app import IdempotentApp
from ids import id_for

app = IdempotentApp(database="shop")
payables = app.container("payables", partition_key="/supplierId")


def supplier_and_file(delivery: Delivery) -> tuple[str, str]:
    # The subject is /blobServices/default/containers/CONTAINER/blobs/PATH.
    path = delivery.attributes["subject"].split("/", 6)[-1]
    supplier, _, file = path.partition("/")
    if not file:
        raise Malformed("The file is not in a supplier's folder.")
    return supplier, file


@app.on_queue(
    "invoice-uploads",
    subject="Microsoft.Storage.BlobCreated",
    ignore=["*"],
    container=payables,
    partition=lambda delivery: supplier_and_file(delivery)[0],
)
async def record_upload(blob: dict[str, Any], work: UnitOfWork) -> None:
    """Record a file in a supplier's folder. The sequencer keeps a late event from overwriting a newer one."""
    _, file = supplier_and_file(work.delivery)
    upload_id = id_for("upload-" + quote(file, safe=""))
    stored = await work.get(upload_id) or {}
    if blob["sequencer"] >= stored.get("sequencer", ""):
        work.upsert({"id": upload_id, "file": file, "bytes": blob["contentLength"], "sequencer": blob["sequencer"]})


@app.on_queue("invoice-events", container=payables, partition="supplierId", identity="invoiceId")
async def add_invoice_from_any_source(invoice: dict[str, Any], work: UnitOfWork) -> None:
    """Add an invoice once, even if a renamed service or a script resends it with another source, or as plain JSON.

    The library takes such a copy for a new message, so the handler stores a document for each invoice.
    """
    record_id = id_for("invoice-" + quote(str(invoice["invoiceId"]), safe=""))
    if record := await work.get(record_id):
        if record["cents"] != invoice["cents"]:
            raise Refused("This invoice was already added with another amount.")
        return
    work.create({"id": record_id, "invoiceId": invoice["invoiceId"], "cents": invoice["cents"]})
    owed = await work.get("owed") or {"id": "owed", "cents": 0}
    work.upsert(owed | {"cents": owed["cents"] + invoice["cents"]})
