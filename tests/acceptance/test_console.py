"""Tests the web console against the whole local stack, in a real browser and over plain HTTP."""

import re

import pytest
from aiohttp.test_utils import TestClient, TestServer

import function_app
from shared.console.auth import Auth
from shared.console.server import site
from shared.operations.environment.services import Services
from shared.operations.environment.target import Target
from tests.support.browser import CHROMIUM, browser
from tests.support.event_batches import movement_body
from tests.support.examples import place_order_body

from .orders import PROCESSED_ONCE, document_counts

pytestmark = pytest.mark.asyncio(loop_scope="session")


@pytest.mark.skipif(not CHROMIUM, reason="No browser is installed: apt install chromium")
async def test_dead_lettered_order_is_edited_and_resubmitted_in_the_browser(stack, desk, tmp_path):
    await desk.resend("orders", place_order_body("PG1", lines=0), "PG1/placed")
    await desk.until_quiet()
    app, auth = Services.of(function_app.app, Target("the test", stack.services.settings())), Auth()
    try:
        async with TestServer(site(app, auth)) as server, browser(tmp_path) as page:
            await page.goes_to(str(server.make_url("/").with_query(token=auth.token)))
            await page.clicks("Dead-lettered messages")
            await page.writes("message_id", "PG1/placed")
            await page.clicks("Filter")
            # Wait for the filter to apply, because the unfiltered list also shows other tests' messages.
            await page.until("location.search.includes('PG1')")
            await page.clicks("place_order:")
            await page.clicks("Show body")
            await page.writes("body", place_order_body("PG1").decode())
            await page.clicks("Resubmit…")
            await page.until("document.body?.innerText.includes('1 would be resubmitted')")
            assert await document_counts(desk, "PG1") == {}
            await page.writes("why", "The shop has said what it meant.")
            await page.clicks("Confirm")
            await page.until("document.body?.innerText.includes('1 resubmitted')")
            await desk.until_quiet()
            assert await document_counts(desk, "PG1") == PROCESSED_ONCE
            await page.goes_to(str(server.make_url(f"{auth.root}/history").with_query(id="PG1/placed")))
            assert "place_order" in await page.until(
                "document.readyState == 'complete' && document.querySelector('svg')?.textContent"
            )
    finally:
        await app.close()


async def test_parked_event_is_edited_and_resubmitted_in_the_console(stack, desk, stream):
    await stream.send("PG2", [("m-PG2", movement_body("m-PG2", "PG2", quantity="much"))])
    await stream.until_read()
    app, auth = Services.of(function_app.app, Target("the test", stack.services.settings())), Auth(root="")
    try:
        async with TestClient(TestServer(site(app, auth))) as client:
            same_origin = {"Origin": str(client.make_url("/")).rstrip("/")}
            await client.get("/", params={"token": auth.token})
            listed = await (await client.get("/parked?message_id=m-PG2")).text()
            [name] = re.findall(r'type="checkbox" name="name" value="([^"]+)"', listed)
            assert "much" in await (await client.get("/parked/one", params={"name": name, "body": "yes"})).text()
            form = {"token": auth.form_token, "name": name, "body": movement_body("m-PG2", "PG2").decode()}
            shown = await (await client.post("/parked/resubmit", data=form, headers=same_origin)).text()
            [plan] = re.findall(r'name="plan" value="([^"]+)"', shown)
            form = {"token": auth.form_token, "plan": plan, "why": "The warehouse has counted."}
            assert "1 resubmitted" in await (await client.post("/do", data=form, headers=same_origin)).text()
            await stream.until_read()
            assert "No parked events found" in await (await client.get("/parked?message_id=m-PG2")).text()
            overview = await (await client.get("/")).text()
            [cells] = re.findall(r"record_movement</th>(.*?)</tr>", overview, re.DOTALL)
            done, *_, waiting = re.findall(r">([^<]*)</td>", cells)
            assert (float(done) > 0, waiting) == (True, "none")
        assert [each["sum"] for each in (await desk.documents("stock", "PG2"))["level"]] == ["-3.5"]
    finally:
        await app.close()
