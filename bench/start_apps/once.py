"""The README's app with `once`."""

import json

import azure.functions as func

from shared.app import IdempotentApp

app = IdempotentApp()


@app.queue_trigger("message", "invoices", "AzureWebJobsStorage")
@app.once("send-invoice", identity=lambda message: json.loads(message.get_body())["invoiceId"])
def send_invoice(message: func.QueueMessage) -> None: ...
