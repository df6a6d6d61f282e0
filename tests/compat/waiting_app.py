"""A test app whose published messages wait behind one that the broker has refused.

It must import nothing from the tests, because it is also run with a release's code to record the test data.
"""

import json
from datetime import UTC, datetime

import shared.idempotency as lib
from shared.app import IdempotentApp


def create_app(when_refused=lib.WhenRefused.KEY_WAITS):
    app = IdempotentApp(database="retail")
    # No other test app uses this container, so a sweep changes only this app's messages.
    parcels = app.container("parcels", partition_key="/parcel")
    labels = app.queue("labels", when_refused=when_refused)

    @app.on_queue("parcels", container=parcels, partition="parcel", publishes=[labels])
    async def print_label(message: dict, work: lib.UnitOfWork) -> None:
        work.publish(labels.message(message["text"]))

    return app


app = create_app()
parking_app = create_app(lib.WhenRefused.PARK)


async def publish(runtime, text, parcel="waiting"):
    """Commit a message a second after the previous one, and pass it to the relay as the change feed would."""
    relay = runtime.relays["parcels"]
    await relay.clock.sleep(1)

    body = json.dumps({"parcel": parcel, "text": text}).encode()
    delivery = lib.Delivery(source="parcels", message_id=text, body=body)
    assert await runtime.consumers["parcels"].consumer.consume(delivery, retry_budget=0) == lib.Processed(None)

    *_, (partition, newest) = await relay.store.unsent(datetime.fromtimestamp(0, UTC), datetime(2100, 1, 1, tzinfo=UTC))
    await relay.relay([lib.Unsent.read(newest.body, partition=partition, etag=newest.etag)])
