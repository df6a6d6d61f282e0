"""The operators' page in a real browser, with the whole stack behind it."""

import re

import pytest
from aiohttp.test_utils import TestClient, TestServer

import function_app
from shared.console.auth import Auth
from shared.console.server import site
from shared.operations.services import Services
from shared.operations.target import Target
from tests.browser import CHROMIUM, browser
from tests.event_batches import movement_body
from tests.examples import place_order_body

from .orders import ONE_EFFECT, effects

pytestmark = pytest.mark.asyncio(loop_scope="session")


@pytest.mark.skipif(not CHROMIUM, reason="No browser is installed: apt install chromium")
async def test_an_order_is_mended_in_the_browser(stack, desk, tmp_path):
    """From the printed address to the dead letter, its content, the preview, and the order that is there at last."""
    await desk.resend("orders", place_order_body("PG1", lines=0), "PG1/placed")
    await desk.until_quiet()
    app, door = Services.of(function_app.app, Target("the test", stack.services.settings())), Auth()
    try:
        async with TestServer(site(app, door)) as server, browser(tmp_path) as page:
            await page.goes_to(str(server.make_url("/").with_query(token=door.token)))
            await page.clicks("Dead-lettered messages")
            await page.writes("message_id", "PG1/placed")
            await page.clicks("Filter")
            await page.until("location.search.includes('PG1')")  # the list before it has others' letters, too
            await page.clicks("place_order:")
            await page.clicks("Show body")
            await page.writes("body", place_order_body("PG1").decode())
            await page.clicks("Resubmit…")
            await page.until("document.body?.innerText.includes('1 would be resubmitted')")
            assert await effects(desk, "PG1") == {}
            await page.writes("why", "The shop has said what it meant.")
            await page.clicks("Confirm")
            await page.until("document.body?.innerText.includes('1 resubmitted')")
            await desk.until_quiet()
            assert await effects(desk, "PG1") == ONE_EFFECT
            await page.goes_to(str(server.make_url("/story").with_query(id="PG1/placed")))
            assert "place_order" in await page.until(
                "document.readyState == 'complete' && document.querySelector('svg')?.textContent"
            )
    finally:
        await app.close()


async def test_a_parked_event_is_mended_on_the_page(stack, desk, stream):
    """Listed, opened, shown what would happen, sent again; then it is off the list, it has counted, and none waits."""
    await stream.send("PG2", [("m-PG2", movement_body("m-PG2", "PG2", quantity="much"))])
    await stream.until_read()
    app, door = Services.of(function_app.app, Target("the test", stack.services.settings())), Auth()
    try:
        async with TestClient(TestServer(site(app, door))) as client:
            own = {"Origin": str(client.make_url("/")).rstrip("/")}
            await client.get("/", params={"token": door.token})
            listed = await (await client.get("/parked?message_id=m-PG2")).text()
            [name] = re.findall(r'type="checkbox" name="name" value="([^"]+)"', listed)
            assert "much" in await (await client.get("/parked/one", params={"name": name, "body": "yes"})).text()
            form = {"token": door.form_token, "name": name, "body": movement_body("m-PG2", "PG2").decode()}
            shown = await (await client.post("/parked/resubmit", data=form, headers=own)).text()
            [plan] = re.findall(r'name="plan" value="([^"]+)"', shown)
            form = {"token": door.form_token, "plan": plan, "why": "The warehouse has counted."}
            assert "1 resubmitted" in await (await client.post("/do", data=form, headers=own)).text()
            await stream.until_read()
            assert "No parked events found" in await (await client.get("/parked?message_id=m-PG2")).text()
            overview = await (await client.get("/")).text()
            [cells] = re.findall(r"record_movement</th>(.*?)</tr>", overview, re.DOTALL)
            done, *_, waiting = re.findall(r">([^<]*)</td>", cells)
            assert (float(done) > 0, waiting) == (True, "none")
        assert [each["sum"] for each in (await desk.documents("stock", "PG2"))["level"]] == ["-3.5"]
    finally:
        await app.close()
