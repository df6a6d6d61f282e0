"""Tests the handlers in docs/effects.md with concurrent messages."""

import asyncio
from datetime import timedelta
from types import SimpleNamespace

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from shared.idempotency import Done
from shared.testing import Harness, verify

from .pages import load


class Provider:
    """A fake payment provider that ignores idempotency keys.

    It throttles the first request (429). It carries out the second, but responds with a gateway timeout (504).
    """

    def __init__(self):
        self.transfers, self._keys, self._statuses = [], set(), [429, 504]

    async def request(self, method, path, headers=None, json=None):
        await asyncio.sleep(1)
        if method == "GET":
            return (200, {"id": "t"}) if path.split("/")[-1] in self._keys else (404, {})
        status = 402 if json["account"] == "empty" else self._statuses.pop(0) if self._statuses else 201
        if status in (201, 504):
            self._keys.add(headers["Idempotency-Key"])
            self.transfers.append((json["account"], json["cents"]))
        return status, {"id": "t"}


@pytest.fixture
def provider():
    return Provider()


@pytest.fixture
def harness(provider):
    page = load("effects.md")
    page.http = provider.request
    return Harness(page.app, real_effects=True)


def book(harness, buyer):
    return harness.send("bookings", {"show_id": "s", "seat": 1, "buyer": buyer, "cents": 5}, message_id=buyer)


async def test_only_the_buyer_who_gets_the_seat_pays(harness, provider):
    assert (await book(harness, "empty")).result == "declined"
    outcomes = await asyncio.gather(*(book(harness, buyer) for buyer in "abcabc"))
    assert sorted(each.result for each in outcomes) == ["booked"] * 2 + ["sold out"] * 4
    winner = (await harness.get("shows", "s", "seat-1"))["buyer"]
    for buyer in "abc":
        assert sum(cents for account, cents in provider.transfers if account == buyer) == (-5 if buyer == winner else 0)
    assert any(cents > 0 for _, cents in provider.transfers)


async def test_two_buyers_of_one_seat_pass_verify():
    refunds = set()
    messages = [("bookings", {"show_id": "s", "seat": 1, "buyer": buyer, "cents": 5}) for buyer in "ab"]
    await verify(
        load("effects.md").app, messages, effects={"refund": lambda call: refunds.add(tuple(call.args[0].values()))}
    )
    assert refunds == {("a", 5), ("b", 5)}


async def test_each_artist_is_paid_once(harness, provider):
    message = {"show_id": "s", "shares": {"x": 1, "y": 2, "z": 3}}
    await asyncio.gather(*(harness.send("royalties", message, message_id="m") for _ in range(3)))
    assert provider.transfers == list(message["shares"].items())


async def test_the_takings_are_withdrawn_once_although_two_settlements_race(harness, provider):
    await harness.seed("shows", "s", {"id": "takings", "cents": 70})
    await asyncio.gather(*(harness.send("settlements", {"show_id": "s", "account": "a"}) for _ in range(2)))
    await harness.advance(timedelta(minutes=5))
    assert sum(cents for _, cents in provider.transfers) == 70
    assert harness.rejected() == []


async def test_a_slow_model_is_asked_again_after_a_failure():
    page, statuses = load("effects.md"), [504, 200]

    async def model(method, path, json):
        await asyncio.sleep(45)
        return statuses.pop(0), {"summary": json["text"][:4]}

    page.http = model
    harness = Harness(page.app, real_effects=True)
    await harness.send("reviews", {"show_id": "s", "id": 1, "text": "Good show"})
    assert (await harness.get("shows", "s", "review-1"))["summary"] == "Good"


async def test_the_client_works_over_http():
    async def respond(_):
        return web.json_response({"id": "t"})

    page, app = load("effects.md"), web.Application()
    app.add_routes([web.post("/transfers", respond), web.get("/transfers/known", respond)])
    async with TestServer(app) as server:
        page.payments_url = SimpleNamespace(value=str(server.make_url("")))
        assert await page.transfer({"account": "a", "cents": 5}, "known") == {"id": "t"}
        assert [await page.look_up(key) for key in ("known", "other")] == [Done({"id": "t"}), None]
