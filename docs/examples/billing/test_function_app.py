"""Checks that billing understands what the shop publishes. The shop's project is in the folder ../shop.

The shop runs in its own process, so that modules with the same name do not collide. If it needs other packages than
billing, replace `sys.executable` with the Python of its virtual environment.
"""

import json
import subprocess
import sys

import pytest
from idempotent_consumers.testing import Harness

from function_app import app

REFUND_IN_THE_SHOP = """
import asyncio, json
from idempotent_consumers.testing import Harness
from function_app import app

shop = Harness(app)
asyncio.run(shop.send("refunds", {"refund_id": "refund-1", "customer_id": "c1", "cents": 100}))
[event] = [message for message in shop.published("shop-events") if message.subject == "Refunded"]
print(json.dumps({"body": event.body.decode(), "id": event.message_id}))
"""


def refund_in_the_shop() -> dict[str, str]:
    command = [sys.executable, "-c", REFUND_IN_THE_SHOP]
    output = subprocess.check_output(command, cwd="../shop", timeout=300)  # noqa: S603 - the script is the one above
    return dict(json.loads(output.splitlines()[-1]))


@pytest.mark.asyncio
async def test_a_refund_in_the_shop_is_credited_once() -> None:
    event = refund_in_the_shop()

    billing = Harness(app)
    for _ in range(2):
        await billing.send("shop-events", event["body"].encode(), message_id=event["id"], subject="Refunded")

    assert billing.rejected() == []
    assert (await billing.get("accounts", "c1", "credit"))["cents"] == 100
