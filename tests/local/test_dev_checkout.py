"""Runs docs/examples/checkout.py under `dev`, against the payment stand-in, and kills the worker during the charge."""

import asyncio
import json
import os
import signal
import time

import aiohttp
import pytest

from local.payments.requests import Fault
from local.payments.service import Provider
from shared.operations.environment.settings_file import read_object
from shared.operations.environment.target import DEV_SETTINGS
from tests.docs.pages import source_of
from tests.support.terminal import run_in

from .test_dev_diagnostics import TIMEOUT_SECONDS, running

CLIENT = """
import os

import aiohttp
from idempotent_consumers import TransientFailure


class StandIn:
    '''The stand-in knows no cards. It declines an amount above its limit.'''

    async def charge(self, request, idempotency_key):
        amount = "999" if request["card"] == "empty" else "5"
        body = {"orderId": f"{request['card']} {os.getpid()}", "amount": amount, "currency": "EUR"}
        entry = await self.call("POST", "/charges", json=body, headers={"Idempotency-Key": f'"{idempotency_key}"'})
        if entry["status"] == "declined":
            raise Refused("The card was declined.", status=402)
        return {"id": entry["id"]}

    async def look_up(self, idempotency_key):
        entry = await self.call("GET", f"/charges/{idempotency_key}")
        return Done({"id": entry["id"]}) if entry.get("status") == "taken" else None

    async def call(self, method, path, **options):
        async with aiohttp.request(method, ENDPOINT + path, **options) as response:
            if response.status not in (200, 201, 404):
                raise TransientFailure(f"The provider returned {response.status}.")
            return await response.json()


provider = app.dependency(StandIn)
"""
SHORT_LEASE = "claims=Claims(lease=timedelta(seconds=6), skew=timedelta()), effects=[charge],"


def app_for(provider):
    example = source_of("examples/checkout.py").replace("effects=[charge],", SHORT_LEASE)
    return f"from idempotent_consumers import Claims\n{example}\nENDPOINT = {provider.endpoint!r}\n{CLIENT}"


@pytest.fixture
async def provider():
    async with Provider.serving() as provider:
        yield provider


@pytest.fixture
def folder(tmp_path, provider):
    with running(tmp_path, app_for(provider), "info") as (folder, dev):
        dev.until("Ready")
        order = {"id": "order", "orderId": "o1", "customer": "ann", "cents": 500}
        seeded = run_in(folder, "documents", "put", "orders", stdin=json.dumps(order))
        assert seeded.code == 0, seeded
        yield folder


async def test_an_order_is_charged_once_although_its_worker_is_killed(folder, provider):
    url = read_object(folder / DEV_SETTINGS)["appurl"] + "/api/orders/o1/payment"
    deadline = time.monotonic() + TIMEOUT_SECONDS

    async def send(card, key):
        headers = {"X-MS-CLIENT-PRINCIPAL-ID": "ann", "Idempotency-Key": key}
        async with aiohttp.request("POST", url, json={"card": card}, headers=headers) as response:
            return response.status, await response.text()

    async def pay(card, key):
        """Repeat the request as the example tells its client to."""
        while (answer := await send(card, key))[0] >= 500 or "idempotency:busy" in answer[1]:
            assert time.monotonic() < deadline, answer
            await asyncio.sleep(0.5)
        return answer

    assert (await pay("empty", "k1"))[0] == 402

    provider.faults.add(Fault(call="charge", when="after", hold=True))
    interrupted = asyncio.create_task(send("visa", "k2"))
    while not (held := provider.faults.holds()):
        assert not interrupted.done(), interrupted.result()
        await asyncio.sleep(0.05)
    os.kill(int(held[0]["order_id"].split()[1]), signal.SIGKILL)
    assert (await interrupted)[0] == 500
    provider.faults.release(None)

    while (other_card := await send("amex", "k3"))[0] >= 500:
        assert time.monotonic() < deadline, other_card
    assert other_card[0] == 409
    assert await pay("visa", "k2") == (200, '{"receipt": "ch-2"}')
    assert "already-exists" in (await pay("amex", "k3"))[1]
    assert (await pay("empty", "k1"))[0] == 402

    books = [(entry.charge.order_id.split()[0], entry.status) for entry in provider.books.entries()]
    assert books == [("empty", "declined"), ("visa", "taken")]
