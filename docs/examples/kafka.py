"""Consumes the records that a Kafka producer sends to an event hub, with the record's key as the partition.

A record's key and headers are bytes, so they arrive in base64: the key as a system property, and the headers as
application properties.

In `subject=` and `ignore=`, write each type's full name as plain text. A pattern such as "audit.*" does not match a
type from a header, so a handler without `subject=` would process the audit messages. The pattern "*" does work.

If `identity=` reads the id from a header, give that id in base64 to commands such as `explain`. To imitate a header in
a test, pass `properties={"type": b"Sold"}` to `harness.send`.
"""

from base64 import b64decode

from idempotent_consumers import ApplicationProperty, Delivery, Malformed, SystemProperty, UnitOfWork
from idempotent_consumers.app import IdempotentApp
from pydantic import BaseModel

app = IdempotentApp(database="shop")
tills = app.container("tills", partition_key="/till")


class Sale(BaseModel):
    receipt: str
    cents: int


def kafka_key(delivery: Delivery) -> str:
    encoded = SystemProperty("x-opt-kafka-key")(delivery)
    try:
        return b64decode(str(encoded)).decode()
    except ValueError:
        raise Malformed("The Kafka key is not text.") from None


@app.on_event_hub(
    "sales",
    subject="Sold",
    subject_from=ApplicationProperty("type"),
    container=tills,
    partition=kafka_key,
    identity="receipt",
    timeout=20,
)
async def record_sale(sale: Sale, work: UnitOfWork) -> None:
    takings = await work.get("takings") or {"id": "takings", "cents": 0}
    work.upsert(takings | {"cents": takings["cents"] + sale.cents})
