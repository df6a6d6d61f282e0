"""Tests that each order is charged once despite crashes and timeouts.

Before it calls the payment provider, a worker writes a claim (a time-limited lock on the message). If a later delivery
cannot find out whether the charge was made, the message is dead-lettered for an operator.
"""

import json
import logging
from collections.abc import AsyncIterator
from datetime import timedelta
from functools import partial

import pytest
import pytest_asyncio

from local.host.host import FunctionsHost
from local.stack import Payments
from local.stack.launcher import ROOT
from shared.idempotency import Done, resolve
from shared.retail.payments import CHARGE, Receipt
from shared.stores.cosmos import CosmosStore

from .charging import age_claim, charges, claim_of, until_called, until_looked_up
from .desk import PAYMENTS, Desk
from .orders import PROCESSED_ONCE, SUBSCRIBER_DOCUMENTS, document_counts, place
from .publishing import counts, order_event, outbox_of, publish

pytestmark = pytest.mark.asyncio(loop_scope="session")

CLAIM_EXPIRY = timedelta(minutes=1)
"""The age at which a worker's claim (its lock on a message) has certainly expired, unless it was renewed."""
KEY_EXPIRY = timedelta(days=2)
"""The age at which the app assumes that the payment provider has forgotten an idempotency key.

It is longer than the app's `keys_honoured_for` setting.
"""
MAX_CONCURRENT_CALLS = json.loads((ROOT / "host.json").read_text())["extensions"]["serviceBus"]["maxConcurrentCalls"]


@pytest_asyncio.fixture(loop_scope="session")
async def provider(desk: Desk) -> AsyncIterator[Payments]:
    """Make the payment provider ignore idempotency keys, so that only the app can prevent a second charge."""
    provider = desk.stack.payments
    await provider.switch(honours_keys=False)
    yield provider
    await provider.clear_faults()
    await provider.release()
    await provider.switch(honours_keys=True, can_be_asked=True)


async def kill(desk: Desk, *order_ids: str, after: timedelta = CLAIM_EXPIRY) -> None:
    """Kill the worker and have its messages redelivered.

    The worker's locks on these orders are backdated by `after`, as if that much time had passed since the crash.
    """
    killed = await desk.kill_worker()
    for order_id in order_ids:
        await age_claim(desk, order_id, after)
    await desk.release_all()
    await desk.host.wait_running(after=killed)
    await desk.expire_locks()


async def test_killed_before_the_call(desk, provider):
    """The worker dies before it calls the payment provider. The next worker finds no charge there, and makes one."""
    await desk.hold_commits("T1-a", when="after", drop=True)
    await publish(desk, "orders", "T1", order_event("T1-a"))
    await desk.until(partial(claim_of, desk, "T1-a"))
    assert await charges(provider, "T1-a") == [0]
    await kill(desk, "T1-a")
    await desk.until_quiet()
    assert await document_counts(desk, "T1-a") == SUBSCRIBER_DOCUMENTS
    assert await charges(provider, "T1-a") == [1]


async def test_killed_during_the_call(desk, provider):
    """The next worker polls the payment provider for the unfinished charge, and does not start a second one."""
    await provider.fault(order_id="T2", hold=True)
    await place(desk, "T2")
    await until_called(desk, "T2")
    await provider.fault(call="look_up", hold=True, times=2)
    await kill(desk, "T2")
    await provider.release(await until_looked_up(desk))
    # The worker asks the provider again only if the first response said that the charge was still in progress.
    await until_looked_up(desk)
    assert await charges(provider, "T2") == [0]
    await provider.release()
    await desk.until_quiet()
    assert await document_counts(desk, "T2") == PROCESSED_ONCE
    assert await charges(provider, "T2") == [1]


async def test_killed_after_the_charge_before_the_confirmation(desk, provider):
    """The worker dies before it stores the charge's result. The next worker gets it from the payment provider."""
    await provider.fault(order_id="T3", when="after", hold=True)
    await place(desk, "T3")
    await until_called(desk, "T3")
    assert "payment" not in await document_counts(desk, "T3")
    await kill(desk, "T3")
    await desk.until_quiet()
    assert await document_counts(desk, "T3") == PROCESSED_ONCE
    assert await charges(provider, "T3") == [1]


async def test_killed_after_the_confirmation_before_the_settlement(desk, provider):
    """The worker dies after it commits the payment receipt, but before it completes the Service Bus message.

    The redelivered message is recognized as a duplicate.
    """
    await provider.fault(order_id="T4", when="after", hold=True)
    await place(desk, "T4")
    await until_called(desk, "T4")
    await desk.hold_commits("T4", when="after", drop=True)
    await provider.release()

    async def confirmed() -> bool:
        return "payment" in await document_counts(desk, "T4")

    await desk.until(confirmed)
    assert await claim_of(desk, "T4") is None
    before = await counts(desk)
    await kill(desk)
    await desk.until_quiet()
    assert await document_counts(desk, "T4") == PROCESSED_ONCE
    assert await charges(provider, "T4") == [1]
    assert (await counts(desk))["payments"] == before["payments"]


async def test_charge_whose_response_times_out_is_found_by_look_up(desk, provider):
    """The worker keeps the message locked until the call times out, and then asks the provider for the result."""
    before = (await desk.stack.service_bus.statistics())[PAYMENTS]
    await provider.fault(order_id="T5", when="after", hold=True)
    await place(desk, "T5")
    await desk.until_quiet()
    after = (await desk.stack.service_bus.statistics())[PAYMENTS]
    assert await document_counts(desk, "T5") == PROCESSED_ONCE
    assert await charges(provider, "T5") == [1]
    assert after.deliveries - before.deliveries == 1


async def test_provider_outage_is_retried_within_one_delivery(desk, provider):
    """The payment provider first drops connections and then returns 503."""
    ids = ["T6-a", "T6-b", "T6-c"]
    before = (await desk.stack.service_bus.statistics())[PAYMENTS]
    await provider.fault(drop=True, times=9)
    await provider.fault(status=503, times=9)
    await place(desk, *ids)
    await desk.until_quiet()
    after = (await desk.stack.service_bus.statistics())[PAYMENTS]
    assert await charges(provider, *ids) == [1, 1, 1]
    assert [await document_counts(desk, id) for id in ids] == [PROCESSED_ONCE] * 3
    assert after.deliveries - before.deliveries == 3


async def test_two_workers_with_the_same_orders_charge_once(desk, provider, caplog):
    """The second worker sees that the first has locked (claimed) the orders, and waits without charging them."""
    caplog.set_level(logging.INFO, "local.host")
    # Use up all concurrent calls of the first host, so that the copies go to the second host.
    ids = [f"T7-{n}" for n in range(MAX_CONCURRENT_CALLS)]
    # The second host loads first and listens later, because a slow start would outlast the held calls' deadline.
    idle = {
        f"AzureWebJobs.{name}.Disabled": "true" for name in ("place_order", "relay_orders_outbox", "charge_payment")
    }

    async def all_are_waiting() -> bool:
        waiting = [each for each in caplog.messages if "is claimed by another worker" in each]
        return len({each.split('"')[1] for each in waiting}) == len(ids)

    async with FunctionsHost.running(ROOT, desk.stack.services.settings() | idle) as second:
        await provider.fault(call="charge", hold=True, times=None)
        await place(desk, *ids)
        await until_called(desk, *ids)
        await second._selection.listeners["charge_payment"].start()
        await desk.expire_locks()
        await desk.until(all_are_waiting)
        await provider.clear_faults()
        await provider.release()
        await desk.until_quiet(second)
    assert await charges(provider, *ids) == [1] * len(ids)
    assert [await document_counts(desk, id) for id in ids] == [PROCESSED_ONCE] * len(ids)


async def test_uncertain_charge_is_dead_lettered_until_an_operator_resolves_it(desk, provider):
    """The worker dies while charging two orders, and only one of the charges is made.

    The app cannot tell which one: the provider cannot be queried, and the idempotency keys are too old for a safe
    retry.
    """
    charged, uncharged = ids = ["T8-a", "T8-b"]
    await provider.switch(can_be_asked=False)
    await provider.fault(order_id=charged, when="after", hold=True)
    await provider.fault(order_id=uncharged, hold=True, drop=True)
    await place(desk, *ids)
    await until_called(desk, *ids)
    await kill(desk, *ids, after=KEY_EXPIRY)
    await desk.until_quiet()
    assert await charges(provider, *ids) == [1, 0]

    orders = CosmosStore(container=desk.database.get_container_client("orders"), partition_property="orderId")
    for order_id, result in ((charged, Done(Receipt("ch-by-phone", True).to_json())), (uncharged, None)):
        published, *_ = await outbox_of(desk, "orders", order_id)
        (letter,) = await desk.dead_letters(PAYMENTS, published["id"].removeprefix("outbox-"))
        assert letter.dead_letter_reason == "Uncertain"
        claimed = await claim_of(desk, order_id)
        await resolve(orders, order_id, claimed["id"], CHARGE, result)
        await desk.resend(
            "order-events",
            b"".join(letter.body),
            letter.message_id,
            subject=letter.subject,
            application_properties=letter.application_properties,
        )
    await desk.until_quiet()
    assert await charges(provider, *ids) == [1, 1]
    assert [await document_counts(desk, id) for id in ids] == [PROCESSED_ONCE] * 2
    assert (await desk.documents("orders", charged))["payment"][0]["chargeId"] == "ch-by-phone"
