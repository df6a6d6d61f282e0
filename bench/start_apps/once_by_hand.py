"""Claims a key in a table and then marks it as finished, as `once` does."""

import json
import os

import azure.functions as func
from azure.data.tables.aio import TableClient

app = func.FunctionApp()
keys = TableClient.from_connection_string(os.environ["AzureWebJobsStorage"], "ByHand")  # noqa: SIM112 - Azure's name


@app.queue_trigger("message", "invoices", "AzureWebJobsStorage")
async def send_invoice(message: func.QueueMessage) -> None:
    key = {"PartitionKey": json.loads(message.get_body())["invoiceId"], "RowKey": "send-invoice"}
    await keys.create_entity(key)
    await keys.update_entity(key | {"finished": True})
