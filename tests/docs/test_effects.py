"""Tests the handlers in docs/effects.md and its aiohttp client with concurrent messages."""

import asyncio
import socket
from datetime import timedelta
from types import SimpleNamespace

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from shared.app import IdempotentApp
from shared.idempotency import Done, NotPerformed, Refused, downstream_headers
from shared.testing import Harness, verify

from .pages import load

CLIENT = "examples/aiohttp_client.py"
AFTER_THE_PROVIDERS_KEYS = timedelta(days=13)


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
def client(provider):
    example = load(CLIENT)
    example.call_provider = provider.request
    return example


@pytest.fixture
def club(client):
    return Harness(client.app, real_effects=True)


@pytest.fixture
def harness(client, monkeypatch):
    """Run the guide's handlers with the example's client and effect, as a reader with a real provider would."""

    async def charge_card(payment, idempotency_key):
        return await client.transfer({"account": payment["card"], "cents": -payment["cents"]}, idempotency_key)

    monkeypatch.setattr("idempotent_consumers.Effect", client.transfer_effect)
    page = load("effects.md")
    page.charge_card = charge_card
    return Harness(page.app, real_effects=True)


def buy(harness, card):
    return harness.send("memberships", {"customer_id": "c", "card": card, "cents": 5}, message_id=card)


async def test_only_the_card_that_gets_the_membership_pays(club, provider):
    assert (await buy(club, "empty")).result == "declined"
    outcomes = await asyncio.gather(*(buy(club, card) for card in "abcabc"))
    assert sorted(each.result for each in outcomes) == ["already a member"] * 4 + ["sold"] * 2
    winner = (await club.get("customers", "c", "membership"))["card"]
    for card in "abc":
        assert sum(cents for account, cents in provider.transfers if account == card) == (-5 if card == winner else 0)
    assert any(cents > 0 for _, cents in provider.transfers)


async def test_two_purchases_of_one_membership_pass_verify():
    repaid = set()
    messages = [("memberships", {"customer_id": "c", "card": card, "cents": 5}) for card in "ab"]
    await verify(load(CLIENT).app, messages, effects={"repay": lambda call: repaid.add(tuple(call.args[0].values()))})
    assert repaid == {("a", 5), ("b", 5)}


async def test_each_card_of_a_split_bill_is_charged_once(harness, provider):
    bill = {"customer_id": "c", "cards": {"x": 1, "y": 2, "z": 3}}
    await asyncio.gather(*(harness.send("split-bills", bill, message_id="m") for _ in range(3)))
    assert provider.transfers == [("x", -1), ("y", -2), ("z", -3)]


async def test_a_debt_is_charged_once_although_two_collections_race(harness, provider):
    await harness.seed("customers", "c", {"id": "debt", "cents": 70})
    await asyncio.gather(*(harness.send("due-debts", {"customer_id": "c", "card": "a"}) for _ in range(2)))
    await harness.advance(timedelta(minutes=5))
    assert provider.transfers == [("a", -70)]
    assert harness.rejected() == []


async def collect(harness, card):
    await harness.send("due-debts", {"customer_id": "c", "card": card})
    await harness.advance(timedelta(minutes=5))


async def test_a_debt_whose_card_is_declined_is_collected_from_the_next_card(harness, provider):
    await harness.seed("customers", "c", {"id": "debt", "cents": 70})
    await collect(harness, "empty")
    await collect(harness, "a")

    assert provider.transfers == [("a", -70)]
    assert (await harness.get("customers", "c", "debt"))["cents"] == 0
    assert harness.rejected() == []


async def test_a_late_decline_adds_to_a_newer_debt(harness):
    await harness.seed("customers", "c", {"id": "debt", "cents": 5})
    await harness.send("debt-charges", {"customer_id": "c", "card": "empty", "cents": 70})
    assert (await harness.get("customers", "c", "debt"))["cents"] == 75


@pytest.mark.parametrize("cents", [0, -70])
async def test_a_late_collection_moves_no_money_if_the_debt_is_paid_or_overpaid(harness, provider, cents):
    await harness.seed("customers", "c", {"id": "debt", "cents": cents})
    await collect(harness, "a")

    assert provider.transfers == []
    assert (await harness.get("customers", "c", "debt"))["cents"] == cents


async def test_a_declined_share_of_a_bill_becomes_a_debt_that_a_late_copy_does_not_raise(harness, provider):
    bill = {"customer_id": "c", "cards": {"x": 1, "empty": 20, "z": 300}}
    for _ in range(2):
        await harness.send("split-bills", bill, message_id="m")
        await harness.advance(AFTER_THE_PROVIDERS_KEYS)

    assert provider.transfers == [("x", -1), ("z", -300)]
    assert (await harness.get("customers", "c", "debt"))["cents"] == 20
    assert harness.rejected() == []


async def test_payments_and_debt_add_up_when_a_declined_bill_races_with_a_collection():
    def charge(call):
        if call.request["card"] == "empty":
            raise Refused("The payment was declined.")
        return {"id": "t"}

    def invariant(run):
        paid = sum(call.request["cents"] for call in run.calls("charge"))
        assert (paid, run.get("customers", "c", "debt")["cents"]) == (1, 320)

    messages = [
        ("split-bills", {"customer_id": "c", "cards": {"x": 1, "empty": 20}}),
        ("due-debts", {"customer_id": "c", "card": "empty"}),
    ]
    documents = [("customers", "c", {"id": "debt", "cents": 300})]
    app = load("effects.md").app
    await verify(app, messages, documents=documents, effects={"charge": charge}, invariant=invariant, schedules=0)


async def test_a_late_purchase_of_a_sold_membership_is_not_charged(club, provider):
    await buy(club, "b")
    await club.advance(AFTER_THE_PROVIDERS_KEYS)

    assert (await buy(club, "a")).result == "already a member"
    assert provider.transfers == [("b", -5)]


async def test_a_declined_repayment_is_left_to_an_operator():
    harness = Harness(load(CLIENT).app, effects={"repay": Refused("The card is closed.")})
    await asyncio.gather(buy(harness, "a"), buy(harness, "b"))
    assert [rejected.reason for rejected in harness.rejected()] == ["Unaccounted"]


async def test_a_late_copy_of_a_checkout_is_not_charged():
    harness = Harness(load("effects.md").app, effects={"charge": {"id": "ch-1"}})
    for _ in range(2):
        await harness.send("checkouts", {"customer_id": "c", "cents": 5}, message_id="m")
        await harness.advance(AFTER_THE_PROVIDERS_KEYS)

    assert len(harness.calls("charge")) == 1
    assert harness.rejected() == []


async def test_a_declined_checkout_is_stored_without_a_receipt():
    harness = Harness(load("effects.md").app, real_effects=True)
    await harness.send("checkouts", {"customer_id": "c", "cents": 100_001})

    assert harness.rejected() == []
    assert [document.get("declinedCents") for document in await harness.documents("customers")] == [100_001]


@pytest.mark.parametrize("is_async", [True, False])
async def test_named_calls_are_each_applied_once_although_the_handler_runs_twice(is_async):
    app = IdempotentApp(database="bank")
    accounts = app.container("accounts", partition_key="/account")
    requests = []
    failures = [ConnectionError()]

    def bill(message: dict, work):
        for call, cents in [(None, 500), ("shipping", 500), ("tip", 70)]:
            requests.append(({"account": "provider", "cents": cents}, downstream_headers(work.origin, call=call)))
        if failures:
            raise failures.pop()

    async def bill_async(message: dict, work):
        bill(message, work)

    @app.on_http("charges", container=accounts, partition="account")
    async def charge(message: dict, work):
        total = await work.get("total") or {"id": "total", "cents": 0}
        work.upsert(total | {"cents": total["cents"] + message["cents"]})

    on_bill = app.on_queue("bills", container=accounts, partition="account", transient=[ConnectionError])
    on_bill(bill_async if is_async else bill)
    harness = Harness(app)

    await harness.send("bills", {"account": "a"})
    responses = [await harness.request("POST", "charges", body, headers=headers) for body, headers in requests]

    assert [response.status_code for response in responses] == [200] * 6
    assert (await harness.get(accounts, "provider", "total"))["cents"] == 1070


async def test_a_refused_connection_is_not_performed():
    page = load(CLIENT)
    with socket.socket() as not_listening:
        not_listening.bind(("127.0.0.1", 0))
        page.payments_url = SimpleNamespace(value=f"http://127.0.0.1:{not_listening.getsockname()[1]}")
        with pytest.raises(NotPerformed):
            await page.transfer({"account": "a", "cents": 5}, "key")


async def test_the_client_works_over_http():
    async def respond(_):
        return web.json_response({"id": "t"})

    page, app = load(CLIENT), web.Application()
    app.add_routes([web.post("/transfers", respond), web.get("/transfers/known", respond)])
    async with TestServer(app) as server:
        page.payments_url = SimpleNamespace(value=str(server.make_url("")))
        assert await page.transfer({"account": "a", "cents": 5}, "known") == {"id": "t"}
        assert [await page.look_up_transfer(key) for key in ("known", "other")] == [Done({"id": "t"}), None]
