"""Following the printed advice ends every stall of `once`, and pays nothing twice.

The table's dimensions are the trigger, the shape of the code, `in_doubt`, the fault, and the time of a further copy.
All cells with one trigger and shape share an incident. `payments.why_left_out` has the cells that are left out.
"""

import json
from itertools import product

import pytest

from tests.operations.endings.stage import staged
from tests.support.terminal import with_reason

from .operator import Operator, step_with
from .payments import BOTH_STOP, FUNCTION, HELPER, HELPER_ABOVE, HELPER_BELOW, SHAPES, Cell, Provider, app_for, cells_of
from .sources import SOURCES

EVERY_RUN = [
    ("storage-queue", HELPER),
    ("storage-queue", HELPER_ABOVE),
    ("queue", FUNCTION),
    ("detecting-queue", HELPER),
    ("subscription", FUNCTION),
    ("hub", HELPER_BELOW),
    ("timer", HELPER),
    ("http", BOTH_STOP),
]
"""An incident takes about ten seconds, so the others are release tests."""


@pytest.mark.parametrize(("trigger", "shape"), EVERY_RUN)
async def test_the_advice_pays_each_payee_once(azurite, tmp_path, trigger, shape):
    await check_incident(azurite, tmp_path, trigger, shape)


@pytest.mark.parametrize(("trigger", "shape"), [pair for pair in product(SOURCES, SHAPES) if pair not in EVERY_RUN])
async def test_further_incidents(azurite, tmp_path, trigger, shape):
    await check_incident(azurite, tmp_path, trigger, shape)


async def check_incident(azurite, tmp_path, trigger, shape):
    source = SOURCES[trigger]()
    provider = Provider()
    cells = cells_of(trigger, shape)
    mismatches = [cell for cell in cells if cell.fault == "mismatch"]
    firsts = [cell.first_with_its_id for cell in mismatches]
    each_once = {message["payee"]: 1 for message in [*firsts, *(cell.message() for cell in cells)]}

    async with staged(app_for(source, shape, provider), azurite, tmp_path) as stage:
        await source.start(stage)
        operator = Operator(source, provider, cells)

        provider.faults = {cell.name: cell.fault for cell in cells}
        await source.send(firsts)
        await source.send([cell.message() for cell in cells])
        await source.send([cell.message() for cell in cells if cell.copy == "before"])

        provider.faults.clear()
        await source.retry()
        if (trigger, shape) == ("http", FUNCTION):  # The client gets a 422, and corrects the id itself.
            await source.send([cell.with_own_id for cell in mismatches])
        await operator.repair()
        assert provider.payments == each_once

        await source.send([cell.message() for cell in cells if cell.copy == "after"])
        await operator.repair()
        assert provider.payments == each_once

    # On these queues a copy needs a new id, and no command can see whether a helper's key is built from that.
    risks = {"duplicate"} if shape == HELPER and trigger in ("storage-queue", "detecting-queue") else set()
    assert operator.actions - {"discard"} == {"by hand", "resolve", "release", "resubmit", *risks}


async def deliver(stage, source, app, message):
    stage.worker.functions |= {each.get_function_name(): each.get_user_function() for each in app.get_functions()}
    await source.start(stage)
    await source.send([message])


@pytest.mark.parametrize("trigger", ["queue", "subscription"])
async def test_a_key_that_another_app_holds_is_repaired_with_another_name(azurite, tmp_path, monkeypatch, trigger):
    billing = SOURCES[trigger]()
    shipping = SOURCES["hub"]()
    invoices = Provider()
    parcels = Provider()
    message = Cell("repeat", "mismatch", "before", is_done_by_hand=False).message()

    async with staged(app_for(billing, FUNCTION, invoices), azurite, tmp_path) as stage:
        cli = stage.hotel.cli
        monkeypatch.setenv("WEBSITE_SITE_NAME", "shipping")
        await deliver(stage, shipping, app_for(shipping, FUNCTION, parcels), message)
        monkeypatch.setenv("WEBSITE_SITE_NAME", "billing")
        await deliver(stage, billing, app_for(billing, FUNCTION, invoices), message)
        assert invoices.payments == {}

        [group] = (await cli.json("status", code=1))["groups"]
        step = group["next_step"]
        assert "another name" in step["advice"]

        saved = tmp_path / "body.json"
        await cli.json(*(saved if word == "FILE" else word for word in step["arguments"]))
        message = json.loads(saved.read_text())
        await deliver(stage, billing, app_for(billing, FUNCTION, invoices, once_name="bill"), message)
        await cli.json(*with_reason(step_with("discard", step)["arguments"]))

        assert (await cli.json("status"))["groups"] == []
    assert invoices.payments == parcels.payments == {message["payee"]: 1}


async def test_a_message_that_another_app_has_parked_is_not_sent_to_this_apps_queue(azurite, tmp_path, monkeypatch):
    shipping = SOURCES["queue"]()
    billing = SOURCES["hub"]()
    parcels = Provider()
    cell = Cell("repeat", "mismatch", "before", is_done_by_hand=False)
    corrected = tmp_path / "body.json"
    corrected.write_text(json.dumps(cell.with_own_id))

    async with staged(app_for(shipping, FUNCTION, parcels), azurite, tmp_path) as stage:
        cli = stage.hotel.cli
        for source, provider, site in (shipping, parcels, "shipping"), (billing, Provider(), "billing"):
            monkeypatch.setenv("WEBSITE_SITE_NAME", site)
            await deliver(stage, source, app_for(source, FUNCTION, provider), cell.message())

        [group] = (await cli.json("status", code=1))["groups"]
        assert not step_with("resubmit", group["next_step"])

        [parked] = (await cli.json("parked", "list"))["messages"]
        await cli.json("parked", "resubmit", parked["name"], "--body", corrected, "--why", "Own id.", code=1)
        await shipping.drain()
    assert parcels.payments == {cell.name: 1}
