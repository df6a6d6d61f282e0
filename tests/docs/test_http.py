"""Tests the routes in docs/http.md with concurrent requests."""

import asyncio
import re
from datetime import timedelta

import pytest

from shared.app import IdempotentApp
from shared.testing import Harness
from shared.transports.http_answers import Problem
from shared.transports.http_requests import CREDENTIAL_PARAMETERS

from .pages import load, path_of

TOP_UPS, EXPORTS = "wallets/a/top-ups", "wallets/a/exports"


@pytest.fixture
def harness():
    return Harness(load("http.md").app)


async def test_concurrent_top_ups_and_their_retries_add_up_exactly(harness):
    keys = [f"key-{n}" for n in range(10)] * 2
    sent = (harness.request("POST", TOP_UPS, b'{"amount": 12.1}', idempotency_key=key) for key in keys)
    responses = await asyncio.gather(*sent)
    assert {each.status_code for each in responses} == {200}
    assert [each.json() for each in responses[:10]] == [each.json() for each in responses[10:]]
    assert (await harness.get("wallets", "a", "balance"))["amount"] == "121.0"


async def test_a_balance_that_is_stored_as_a_number_stays_exact(harness):
    await harness.seed("wallets", "a", {"id": "balance", "amount": 19.99})
    response = await harness.request("POST", TOP_UPS, b'{"amount": 5.01}', idempotency_key="k")
    assert response.json() == {"balance": "25.00"}


@pytest.mark.parametrize(
    "amount", [b'"NaN"', b"NaN", b'"Infinity"', b"1e999", b"12.100000000000000001", b"-1", b"true"]
)
async def test_invalid_amount_returns_400(harness, amount):
    assert (await harness.request("POST", TOP_UPS, b'{"amount": %b}' % amount, idempotency_key="k")).status_code == 400


async def test_a_declared_caller_survives_key_rotation(harness):
    async def order(client, code):
        headers = {"X-MS-CLIENT-PRINCIPAL-ID": client, "Accept-Language": "de"}
        path = f"wallets/{client}/exports?month=1&month=2&code={code}"
        return (await harness.request("POST", path, idempotency_key="k", headers=headers)).status_code

    statuses = await asyncio.gather(order("a", "old"), order("a", "new"), order("b", "new"))
    assert statuses == [202, 202, 202]
    assert [(each["months"], each["language"]) for each in await harness.documents("wallets")] == [
        (["1", "2"], "de")
    ] * 2


async def test_each_declared_caller_of_a_shared_wallet_has_its_own_keys():
    app = IdempotentApp(database="shop")
    wallets = app.container("wallets", partition_key="/walletId")
    route = "wallets/{wallet}/top-ups"
    on_top_up = app.on_http(
        route, container=wallets, partition="wallet", caller=lambda request: request.headers["X-Id"]
    )
    on_top_up(load("http.md").top_up_wallet)
    harness = Harness(app)

    for client in "aab":
        await harness.request("POST", TOP_UPS, {"amount": 1}, idempotency_key="k", headers={"X-Id": client})

    assert (await harness.get("wallets", "a", "balance"))["amount"] == "2"


@pytest.mark.parametrize("headers", [{"X-MS-CLIENT-PRINCIPAL-ID": "b"}, {"X-MS-CLIENT-PRINCIPAL-ID": ""}, {}])
@pytest.mark.parametrize("key", ["the-owners", "new"])
async def test_only_its_owner_can_export_a_wallet(harness, headers, key):
    owners = await harness.request(
        "POST", EXPORTS, idempotency_key="the-owners", headers={"X-MS-CLIENT-PRINCIPAL-ID": "a"}
    )
    others = await harness.request("POST", EXPORTS, idempotency_key=key, headers=headers)

    assert (owners.status_code, others.status_code) == (202, 401)
    assert len(await harness.documents("wallets")) == 1


async def test_a_route_without_a_check_lets_any_caller_use_any_wallet(harness):
    response = await harness.request("POST", TOP_UPS, {"amount": 1}, headers={"X-MS-CLIENT-PRINCIPAL-ID": "b"})
    assert response.status_code == 200


async def test_a_late_retry_of_a_top_up_gets_its_first_response(harness):
    await harness.request("POST", TOP_UPS, {"amount": 1}, idempotency_key="older")
    await harness.request("POST", TOP_UPS, {"amount": 20}, idempotency_key="newer")
    await harness.advance(timedelta(days=13))
    retry = await harness.request("POST", TOP_UPS, {"amount": 1}, idempotency_key="older")

    assert retry.json() == {"balance": "1"}
    assert (await harness.get("wallets", "a", "balance"))["amount"] == "21"


async def test_a_late_put_does_not_overwrite_a_newer_review(harness):
    created = await harness.request("PUT", "reviews/r", {"stars": 5})
    condition = {"If-Match": created.headers["ETag"]}
    await harness.request("PUT", "reviews/r", {"stars": 3}, headers=condition)

    assert (await harness.request("PUT", "reviews/r", {"stars": 4}, headers=condition)).status_code == 412


async def test_a_key_that_is_reused_in_another_language_returns_422(harness):
    for language, status in [("de", 202), ("de", 202), ("fr", 422)]:
        headers = {"X-MS-CLIENT-PRINCIPAL-ID": "a", "Accept-Language": language}
        assert (await harness.request("POST", EXPORTS, idempotency_key="k", headers=headers)).status_code == status


@pytest.mark.parametrize(
    ("first", "second", "status"),
    [
        ("to=a", "to=b", 422),
        ("", "to=b", 422),
        ("to=a", "", 422),
        ("", "to=", 422),
        ("to=a&to=b", "to=c&to=b", 422),
        ("to=%ff", "to=%fe", 422),
        ("to=a&n=1", "n=1&to=%61", 200),
        ("to=a&Access_Token=1", "to=a&Access_Token=2", 200),
    ],
)
async def test_query_string_is_part_of_the_fingerprint(harness, first, second, status):
    for query, expected in ((first, 200), (second, status)):
        response = await harness.request("POST", f"{TOP_UPS}?{query}", {"amount": 1}, idempotency_key="k")
        assert response.status_code == expected
    assert (await harness.get("wallets", "a", "balance"))["amount"] == "1"


async def test_concurrent_puts_overwrite_nothing(harness):
    responses = await asyncio.gather(*(harness.request("PUT", "reviews/r", {"stars": n}) for n in (5, 5, 1)))
    assert [each.status_code for each in responses] == [201, 200, 428]


def test_the_manual_lists_every_problem_and_credential():
    page = path_of("http.md").read_text()
    printed = re.findall(r"^\| (\d{3}) \| `([\w-]+)` \|", page, re.MULTILINE)
    assert sorted(printed) == sorted((str(each.status), each.type.rpartition(":")[2]) for each in Problem)
    assert all(f"`{name}`" in re.sub("[-_]", "", page) for name in CREDENTIAL_PARAMETERS)


async def test_only_a_member_adds_a_goal_and_only_its_owner_closes_it(harness):
    await harness.seed("wallets", "w1", {"id": "member-ann"}, {"id": "member-bob"})

    async def send(method, path, user):
        return await harness.request(method, f"wallets/w1/{path}", headers={"X-MS-CLIENT-PRINCIPAL-ID": user})

    goal = (await send("POST", "goals", "ann")).json()
    assert (await send("POST", "goals", "eve")).status_code == 401
    assert [(await send("DELETE", f"goals/{goal}", user)).status_code for user in ("bob", "ann")] == [404, 200]
