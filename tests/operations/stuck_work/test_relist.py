"""Tests the `effects relist` command, which finds messages that version 0.1.0 failed to list for operator review.

That version did not list a message if one of its external calls had completed and a later one was refused. The test
data is three Cosmos DB documents (claims), written by version 0.1.0. Each records one message's external calls. The
message ids, which are also the partition key values, are:

* `charged`: the call `charge` completed, and `pickup` was refused.
* `declined`: `charge` was refused.
* `ambiguous`: `charge` completed, the handler ignored a timeout of `notify`, and `pickup` was refused.
"""

import json
from pathlib import Path

import pytest
import pytest_asyncio

from local.cosmos.faults import Fault
from shared.idempotency import Create, Delivery, Effect, Processed, Reason, Refused, StoredClaim
from shared.operations.environment import cosmos_queries
from tests.support.consumers import changed_consumer
from tests.support.hotel import booking
from tests.support.terminal import WHY

CLAIMS = json.loads((Path(__file__).parents[1] / "refused_claims_69464a0.json").read_text())
KEY = CLAIMS["charged"]["marker"]["key"]


@pytest_asyncio.fixture(autouse=True)
async def old_claims(hotel):
    for room, claim in CLAIMS.items():
        await hotel.rooms.commit(room, [Create(claim["id"], claim, ttl=claim["ttl"])])


async def stored(hotel, room):
    return await hotel.rooms.read(room, CLAIMS[room]["id"])


async def listed(hotel):
    items = (await hotel.cli("effects", "list", "--json")).json["items"]
    return {each["message_id"]: (each["state"], [call["state"] for call in each["calls"]]) for each in items}


async def test_claims_with_a_completed_call_are_listed_and_audited_once(hotel):
    declined = await stored(hotel, "declined")
    assert (await hotel.cli.json("effects", "relist", "--dry-run"))["count"] == 2
    assert (await hotel.cli("effects", "relist")).code == 2, "a reason is required"
    assert await listed(hotel) == {}

    assert [(await hotel.cli.json("effects", "relist", *WHY))["count"] for _ in range(2)] == [2, 0]

    assert await listed(hotel) == {
        "charged": ("unaccounted call", ["done", "refused"]),
        "ambiguous": ("in-doubt call", ["done", "in-doubt", "in-doubt"]),
    }
    assert ["ttl" in (await stored(hotel, room)).body for room in ("charged", "ambiguous")] == [False, False]
    assert await stored(hotel, "declined") == declined
    actions = (await hotel.cli.json("audit", "list"))["actions"]
    assert [(each["action"], each["outcome"]) for each in actions] == [("relist", "succeeded")] * 2
    original = (await hotel.cli.json("audit", "show", KEY))["original"]["document"]
    assert original["marker"] == CLAIMS["charged"]["marker"]


async def test_a_relisted_claim_equals_one_that_this_version_writes(hotel):
    async def handler(message, work):
        async def charge(key):
            return {"chargeId": "old-1"}

        async def pickup(key):
            raise Refused("The provider refused the call.")

        # The relisted claim comes from a release that stored no requests.
        await work.effect("charge", charge, request=None)
        await work.effect("pickup", pickup, request=None)

    def state(document):
        marker = document.body["marker"]
        effects = {name: record | {"begunAt": None} for name, record in marker["effects"].items()}
        return set(document.body), marker["schema"], marker["claim"] | {"until": None}, effects

    consumer = hotel.services.consumers["bookings"].consumer
    consumer = changed_consumer(consumer, handler=handler, effects=[Effect(name="charge"), Effect(name="pickup")])
    await consumer.consume(Delivery(source="bookings", message_id="charged", body=booking("new")))
    await hotel.cli.json("effects", "relist", *WHY)
    assert state(await stored(hotel, "charged")) == state(await hotel.rooms.read("new", CLAIMS["charged"]["id"]))


async def test_a_relisted_message_can_be_lifted_without_a_second_charge(hotel):
    body = booking("charged", fault="Unaccounted")
    await hotel.cli.json("effects", "relist", *WHY)
    assert (await hotel.deliver(body, "charged")).reason is Reason.UNACCOUNTED
    await hotel.rooms.commit("charged", [Create("fixed", {"id": "fixed"})])
    await hotel.cli.json("effects", "lift", KEY, *WHY)
    assert isinstance(await hotel.deliver(body, "charged"), Processed)
    assert (await hotel.rooms.read("charged", "total")).body["charge"] == "old-1"


async def test_a_closed_claim_is_not_relisted(hotel):
    await hotel.cli.json("effects", "relist", *WHY)
    await hotel.cli.json("effects", "close", KEY, *WHY)
    assert (await hotel.cli.json("effects", "relist", *WHY))["count"] == 0


async def test_a_claim_that_changes_during_the_scan_is_skipped(hotel, monkeypatch):
    rewrite = StoredClaim.rewrite

    async def after_another_writer(claim, store, effects, refusal):
        if claim.partition == "charged":
            await rewrite(claim, store, {}, None)
        await rewrite(claim, store, effects, refusal)

    monkeypatch.setattr(StoredClaim, "rewrite", after_another_writer)
    result = await hotel.cli.json("effects", "relist", *WHY, code=1)
    assert ([each["message_id"] for each in result["items"]], KEY in result["notes"][0]) == (["ambiguous"], True)
    assert "effects" not in (await stored(hotel, "charged")).body["marker"]


async def test_the_scan_reads_every_page_despite_throttling(hotel, monkeypatch):
    monkeypatch.setattr(cosmos_queries, "_PAGE", 1)
    for number in range(5):
        await hotel.deliver(booking(str(number)), str(number))
    hotel.cosmos.faults.add(Fault(operation="Query", status=429, retry_after_ms=1, every=2, times=3))
    assert (await hotel.cli.json("effects", "relist", *WHY))["count"] == 2


@pytest.mark.parametrize("operation", ["Query", "Batch"])
async def test_after_an_outage_a_second_run_finishes_the_scan(hotel, operation):
    hotel.cosmos.faults.add(Fault(operation=operation, status=503, times=None))
    await hotel.cli.json("effects", "relist", *WHY, code=3)
    hotel.cosmos.faults.clear()
    await hotel.cli.json("effects", "relist", *WHY)
    assert set(await listed(hotel)) == {"charged", "ambiguous"}
