"""A test app whose published messages record their deployment, as they do since version 0.4.0.

It must import nothing from the tests, because it is also run with that release's code to record the test data.
"""

import shared.idempotency as lib
from shared.app import IdempotentApp

PRODUCTION = {"WEBSITE_SITE_NAME": "shop", "WEBSITE_SLOT_NAME": "Production", "Picking": "picking"}
STAGING = PRODUCTION | {"WEBSITE_SLOT_NAME": "staging", "Picking": "picking-staging"}

app = IdempotentApp(database="retail")
picking = app.queue("%Picking%")


@app.on_queue("owned", container=app.container("orders", partition_key="/orderId"), partition="id", publishes=[picking])
async def accept(message: dict, work: lib.UnitOfWork) -> None:
    work.publish(picking.message("pick"))


async def send(runtime):
    delivery = lib.Delivery(source="owned", message_id="old", body=b'{"id": "owned"}')
    return await runtime.consumers["owned"].consumer.consume(delivery, retry_budget=0)
