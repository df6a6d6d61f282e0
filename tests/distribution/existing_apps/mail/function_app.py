"""A Storage queue that sends mail, beside functions that the local host cannot run."""

import json
import logging
import os
import time
from pathlib import Path

import azure.functions as func
from azure.storage.blob import BlobServiceClient
from idempotent_consumers.app import IdempotentApp

app = IdempotentApp()
archive = BlobServiceClient.from_connection_string(os.environ["ARCHIVE_STORAGE"])


@app.queue_trigger("message", "%InvoiceQueue%", "MailStorage")
def send_invoice(message: func.QueueMessage) -> None:
    invoice = message.get_json()
    while Path("hold").exists():
        logging.info("holding")
        time.sleep(0.2)
    with Path("mail.jsonl").open("a") as mail:
        print(json.dumps({"invoice": invoice["invoiceId"], "attempt": message.dequeue_count}), file=mail)


@app.blob_trigger("scan", "scans/{name}", "ARCHIVE_STORAGE")
def read_scan(scan: func.InputStream) -> None: ...


@app.queue_trigger("message", "%ReminderQueue%", "MailStorage")
def remind(message: func.QueueMessage) -> None: ...


@app.cosmos_db_trigger("changes", connection="Customers", database_name="crm", container_name="customers")
def welcome(changes: func.DocumentList) -> None: ...
