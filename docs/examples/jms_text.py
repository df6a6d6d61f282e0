"""Forwards JMS text messages, which a consumer cannot receive, from a queue of their own to the consumer's queue.

Only the body is forwarded. The message id, the subject, the properties and a session's order are lost. The function can
also forward a message twice, so the consumer takes its id from the body.

If the body has a JSON field with the name of a broker property, such as "State", the invocation can fail before
`forward_invoice` runs. The message is then dead-lettered. To send it straight to the consumer's queue, run:

    idempotent-consumers dead-letters resubmit --consumer jms-invoices --to payables --why "Forwarding failed"
"""

import json
from typing import Any

import azure.functions as func
from idempotent_consumers import UnitOfWork
from idempotent_consumers.app import IdempotentApp

app = IdempotentApp(database="shop")
payables = app.container("payables", partition_key="/supplierId")
app.queue("jms-invoices")


@app.on_queue("payables", container=payables, partition="supplierId", identity="invoiceId")
async def add_payable(invoice: dict[str, Any], work: UnitOfWork) -> None:
    owed = await work.get("owed") or {"id": "owed", "cents": 0}
    work.upsert(owed | {"cents": owed["cents"] + invoice["cents"]})


@app.service_bus_queue_trigger("message", queue_name="jms-invoices", connection="ServiceBusConnection")
@app.service_bus_queue_output("forwarded", queue_name="payables", connection="ServiceBusConnection")
def forward_invoice(message: func.ServiceBusMessage, forwarded: func.Out[str]) -> None:
    # The host forwards a body unchanged only as a string inside a JSON array.
    forwarded.set(json.dumps([message.get_body().decode()]))
