"""Tests webhook events that are rejected again after an operator has resubmitted or discarded them."""

import asyncio

import azure.functions as func
import pytest

from shared.idempotency import Create
from shared.transports import webhooks
from tests.support.hotel import booking
from tests.support.terminal import WHY

REFUSED = booking("1", fault="Refused")


async def post(hotel, body=REFUSED, id="e1"):
    headers = {"ce-specversion": "1.0", "ce-id": id, "ce-source": "/portal", "ce-type": "booked"}
    request = func.HttpRequest("POST", "http://host/api/portal", headers=headers, body=body)
    response = await webhooks.consume(hotel.services.consumers["portal"], request)
    assert response.status_code == 204


async def listed(hotel):
    return (await hotel.cli.json("parked", "list"))["messages"]


async def shown(hotel):
    [message] = await listed(hotel)
    return await hotel.cli.json("parked", "show", message["name"])


async def resubmit_edited(hotel, tmp_path, id="e1"):
    (body := tmp_path / "body.json").write_bytes(booking("1"))
    await hotel.cli.json("parked", "resubmit", id, "--body", str(body), "--new-id", f"{id}-corrected", *WHY)


async def test_a_discarded_event_is_listed_each_time_that_it_is_rejected_again(hotel):
    await post(hotel)
    for _ in range(2):
        await hotel.cli.json("parked", "discard", "e1", *WHY)
        assert not await listed(hotel)
        await asyncio.gather(*(post(hotel) for _ in range(3)))
        message = await shown(hotel)
        assert (message["reason"], message["earlier_action"]) == ("Refused", "Discarded")
        assert message["next_step"]["arguments"][1] == "resubmit"
    assert "1 × Refused" in (await hotel.cli("status")).out
    assert "reopened" in (await hotel.cli("parked", "list")).out


async def test_the_history_has_the_discard_before_the_new_rejection(hotel):
    await post(hotel)
    await hotel.cli.json("parked", "discard", "e1", *WHY)
    await post(hotel)
    events = (await hotel.cli.json("explain", "e1"))["events"]
    assert [each["what"] for each in events] == ["parked", "Discarded", "parked"]


async def test_after_an_edited_resubmission_the_first_advice_is_to_discard(hotel, tmp_path):
    await post(hotel)
    await resubmit_edited(hotel, tmp_path)
    for earlier in ("Resubmitted", "Discarded"):
        await post(hotel)
        message = await shown(hotel)
        step = message["next_step"]
        assert (message["earlier_action"], step["arguments"][1]) == (earlier, "discard")
        assert step["otherwise"]["arguments"][1] == "resubmit"
        await hotel.cli.json("parked", "discard", "e1", *WHY)
    assert await hotel.nights("1") == 1


async def test_after_an_edited_resubmission_only_its_name_resubmits_an_event(hotel, tmp_path):
    await post(hotel)
    await resubmit_edited(hotel, tmp_path)
    await post(hotel)
    await hotel.rooms.commit("1", [Create("fixed", {"id": "fixed"})])
    [result] = (await hotel.cli.json("parked", "resubmit", "--reason", "Refused", *WHY, code=1))["results"]
    assert (result["outcome"], await hotel.nights("1")) == ("skipped", 1)
    await hotel.cli.json("parked", "resubmit", result["name"], *WHY)
    assert await hotel.nights("1") == 2


async def test_status_does_not_resubmit_an_edited_event_with_the_others(hotel, tmp_path, monkeypatch):
    monkeypatch.setattr("shared.operations.status.report.MAX_EXAMINED", 1)
    await post(hotel)
    await resubmit_edited(hotel, tmp_path)
    for id in ("e2", "e3", "e1"):
        await post(hotel, id=id)
    [edited] = [each["name"] for each in await listed(hotel) if each["message_id"] == "e1"]
    groups = (await hotel.cli.json("status", code=1))["groups"]
    others, own = (each["next_step"]["arguments"] for each in groups)
    assert own[1:3] == ["discard", edited]
    assert not {edited, "--reason"} & set(others)


@pytest.mark.parametrize(("columns", "advice"), [({}, "discard"), ({"Edited": False}, "resubmit")])
async def test_a_resubmission_by_a_release_that_recorded_no_edits_may_have_been_edited(hotel, columns, advice):
    await post(hotel)
    table = hotel.services.storage.table
    [row] = [each async for each in table.list_entities()]
    await table.update_entity({**row, "State": "Resubmitted", **columns})
    await post(hotel)
    assert (await shown(hotel))["next_step"]["arguments"][1] == advice
