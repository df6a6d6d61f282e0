"""A consumer that was wired by hand keeps its keys when it moves to a decorator."""

from datetime import UTC, datetime

import pytest

from shared.app import Adapters, IdempotentApp, Runtime
from shared.idempotency import Create, Delivery, Duplicate, Processed
from shared.stores.memory import MemoryStore
from tests.support.clock import ManualClock

BODY = b'{"accountId": "acc-7", "bank": "north", "reference": 4711}'
MARKER = {
    "id": "marker-546cddb942ed470d958cdf0dac673492c47fd92f",
    "type": "marker",
    "marker": {
        "key": "546cddb942ed470d958cdf0dac673492c47fd92f",
        "consumer": "post_payment",
        "source": "payments",
        "messageId": "north 4711",
        "fingerprint": "json.v1:7868d17bd3382a7de8a9c14931164c6b957d0a1fee077f201b30a938a555ae8b",
        "identityVersion": 2,
        "attemptId": "b5de95d5bab4f630f68a076fa25185b2",
        "deliveryAttempt": 1,
        "schema": 1,
        "processedAt": "2027-01-05T06:21:40.579631+00:00",
        "result": "first",
    },
    "accountId": "acc-7",
    "ttl": 86400,
}
"""What 0.14.0 stored for `BODY` from the queue `payments`, with a hand-wired consumer named `post_payment`.

Its `identity` returned the bank and the reference, and its `partition` the account's id.
"""


@pytest.mark.parametrize(("name", "outcome"), [("post_payment", Duplicate), ("another_name", Processed)])
async def test_a_copy_is_a_duplicate_under_the_same_name_identity_and_partition(name, outcome):
    app = IdempotentApp(database="bank")
    accounts = app.container("accounts", partition_key="/accountId")

    @app.on_queue("payments", name=name, container=accounts, identity=("bank", "reference"), partition="accountId")
    async def post(payment: dict, work) -> str:
        return "second"

    clock = ManualClock()
    clock.moment = datetime(2027, 1, 5, 12, tzinfo=UTC)
    store = MemoryStore("accountId", clock=clock)
    await store.commit("acc-7", [Create(MARKER["id"], MARKER)])

    consumer = Runtime(app, {}, Adapters(store=lambda _: store, clock=clock)).consumers[name].consumer
    assert type(await consumer.consume(Delivery(source="payments", message_id="m-2", body=BODY))) is outcome
