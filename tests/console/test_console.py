"""Tests that the web console requires sign-in, escapes message text and shows a preview before each change."""

import asyncio
import html
import re
from collections.abc import AsyncIterator
from dataclasses import replace
from functools import partial
from hashlib import sha256
from typing import Any
from unittest.mock import patch

import pytest
from aiohttp import ClientResponse
from aiohttp.test_utils import TestClient, TestServer
from azure.servicebus import ServiceBusMessage

from shared.console.auth import Auth
from shared.console.server import site
from shared.operations.audit.trail import find_actions
from shared.operations.errors import ServiceUnavailable
from shared.operations.failed_messages.model import Selection
from shared.operations.failed_messages.sources.parked import ParkedEvents
from shared.operations.status.traffic import Traffic
from shared.parking.reading import ParkedRows
from tests.support.hotel import booking

HOSTILE = "<script>alert(1)</script>\"'&/placed"
BODY = b'{"personal":\r\n "secret"}'


class Operator:
    """Sends requests as the operator's browser would."""

    def __init__(self) -> None:
        self.auth = Auth(root="")

    async def sign_in(self, client: TestClient[Any, Any]) -> None:
        """Sign in with the token from the URL that the console prints at startup."""
        assert (await client.get("/", params={"token": self.auth.token or ""})).status == 200

    async def posts(self, client: TestClient[Any, Any], path: str, **form: str) -> ClientResponse:
        """Post a form with the CSRF token and the console's own origin."""
        origin = {"Origin": str(client.make_url("/")).rstrip("/")}
        return await client.post(path, data={"token": self.auth.form_token, **form}, headers=origin)


async def no_traffic(*_: object) -> tuple[()]:
    return ()


@pytest.fixture
def operator(monkeypatch: pytest.MonkeyPatch) -> Operator:
    monkeypatch.setattr("shared.operations.status.traffic.traffic", no_traffic)
    return Operator()


@pytest.fixture
async def client(hotel, operator: Operator) -> AsyncIterator[TestClient[Any, Any]]:
    async with TestClient(TestServer(site(hotel.services, operator.auth))) as client:
        yield client


async def test_the_sign_in_token_is_required_and_works_once(hotel, operator, client) -> None:
    address = {"token": operator.auth.token}
    assert (await client.get("/")).status == 403
    assert (await client.get("/", params={"token": "guessed"})).status == 403
    cookie = (await client.get("/", params=address)).headers["Set-Cookie"]
    assert ("HttpOnly" in cookie, "SameSite=Strict" in cookie) == (True, True)
    assert (await client.get("/")).status == 200
    client.session.cookie_jar.clear()
    assert (await client.get("/", params=address)).status == 403


async def test_a_foreign_host_a_foreign_origin_or_a_missing_csrf_token_is_rejected(hotel, operator, client) -> None:
    await operator.sign_in(client)
    name = await hotel.park(booking("1"), "e1")
    own = str(client.make_url("/")).rstrip("/")
    form = {"token": operator.auth.form_token, "name": name}
    path = "/parked/resubmit"
    assert (await client.get("/", headers={"Host": f"evil.example:{client.port}"})).status == 403
    for origin in ({}, {"Origin": "null"}, {"Origin": "https://evil.example"}):
        assert (await client.post(path, data=form, headers=origin)).status == 403
    assert (await client.post(path, data={**form, "token": ""}, headers={"Origin": own})).status == 403
    assert (await client.post(path, data=form, headers={"Origin": own})).status == 200


async def test_message_fields_are_escaped_and_the_body_is_shown_only_on_request(hotel, operator, client) -> None:
    await operator.sign_in(client)
    name = await hotel.park(BODY, HOSTILE, description=HOSTILE)
    for path in ("/", "/parked", f"/parked/one?name={name}", "/parked?message_id=<script>"):
        response = await client.get(path)
        text = await response.text()
        assert (response.status, "<script" in text, "secret" in text) == (200, False, False), path
        assert "default-src 'none'" in response.headers["Content-Security-Policy"]
    assert "secret" in await (await client.get(f"/parked/one?name={name}&body=yes")).text()


async def test_a_change_needs_a_preview_and_a_reason_and_runs_once(hotel, operator, client) -> None:
    await operator.sign_in(client)
    name = await hotel.park(booking("1"), "e1")
    shown = await (await operator.posts(client, "/parked/resubmit", name=name)).text()
    assert ("would be resubmitted" in shown, await find_actions(hotel.services)) == (True, [])
    assert "Target: the test" in shown
    [plan] = re.findall(r'name="plan" value="([^"]+)"', shown)
    assert (await operator.posts(client, "/do", plan=plan, why=" ")).status == 409
    assert await hotel.nights("1") == 0
    done = await (await operator.posts(client, "/do", plan=plan, why="The shop has mended it.")).text()
    assert ("1 resubmitted" in done, await hotel.nights("1"), await ParkedEvents(hotel.services).find(Selection())) == (
        True,
        1,
        [],
    )
    assert (await find_actions(hotel.services))[0].why == "The shop has mended it."
    assert await (await operator.posts(client, "/do", plan=plan, why="Again.")).text() == done
    assert len(await find_actions(hotel.services)) == 1


async def previewed_discard(hotel, operator, client, id):
    name = await hotel.park(booking("1"), id)
    shown = await (await operator.posts(client, "/parked/discard", name=name)).text()
    [plan] = re.findall(r'name="plan" value="([^"]+)"', shown)
    return partial(operator.posts, client, "/do", plan=plan, why="Paid by hand.")


async def test_a_second_click_shows_the_result_of_the_first_after_the_browser_left_it(hotel, operator, client):
    await operator.sign_in(client)
    confirm = await previewed_discard(hotel, operator, client, "e1")
    started, may_finish, mark = asyncio.Event(), asyncio.Event(), ParkedRows.mark

    async def mark_later(*arguments, **options):
        started.set()
        await may_finish.wait()
        return await mark(*arguments, **options)

    with patch.object(ParkedRows, "mark", mark_later):
        first = asyncio.create_task(confirm())
        await started.wait()
        first.cancel()
        second = asyncio.create_task(confirm())
        assert (await client.get("/parked")).status == 200
        may_finish.set()
        assert "1 discarded" in await (await second).text()
    assert [each.outcome for each in await find_actions(hotel.services)] == ["succeeded"]


async def test_only_the_latest_results_are_kept(hotel, operator, client, monkeypatch):
    monkeypatch.setattr("shared.console.actions._MAX_FINISHED", 1)
    await operator.sign_in(client)
    confirmations = [await previewed_discard(hotel, operator, client, id) for id in "abc"]
    assert [(await confirm()).status for confirm in confirmations * 2] == [200, 200, 200, 409, 200, 200]


async def test_the_body_is_replaced_only_if_the_operator_changed_it(hotel, operator, client) -> None:
    """Browsers submit line breaks as CR LF, which must not count as an edit."""
    await operator.sign_in(client)
    body = booking("1", nights=2).replace(b", ", b",\n")
    name = await hotel.park(body, "e0")
    page = await (await client.get(f"/parked/one?name={name}&body=yes")).text()
    [digest] = re.findall(r'name="digest" value="(\w+)"', page)
    [text] = re.findall(r"<textarea[^>]*>\n(.*?)</textarea>", page, flags=re.DOTALL)
    typed = html.unescape(text).replace("\n", "\r\n")
    for number, (written, sent) in enumerate([(typed, None), (f"{typed} ", sha256(body + b" ").hexdigest())], 1):
        name = await hotel.park(body, f"e{number}")
        form = {"name": name, "digest": digest, "body": written}
        shown = await (await operator.posts(client, "/parked/resubmit", **form)).text()
        [plan] = re.findall(r'name="plan" value="([^"]+)"', shown)
        await operator.posts(client, "/do", plan=plan, why="Mended.")
        assert (await find_actions(hotel.services))[-1].parameters.get("body_sha256") == sent


async def test_the_overview_shows_traffic_without_application_insights(hotel, operator, client, monkeypatch) -> None:

    async def traffic(*_: object) -> list[Traffic]:
        return [Traffic("bookings", 6.0, "for 3 h")]

    monkeypatch.setattr("shared.operations.status.traffic.traffic", traffic)
    await operator.sign_in(client)
    cells = re.findall(r"<td[^>]*>(.*?)</td>", await (await client.get("/")).text())
    assert cells == ["6.0", "", "the settings lack APPLICATIONINSIGHTS_CONNECTION_STRING", "for 3 h"]


async def test_a_missing_rate_leaves_the_overviews_counts_known(hotel, operator, client, monkeypatch) -> None:

    async def traffic(_services, _now, gaps) -> list[Traffic]:
        gaps.errors.append(ServiceUnavailable("The rate scan timed out."))
        return []

    monkeypatch.setattr("shared.operations.status.traffic.traffic", traffic)
    await operator.sign_in(client)
    page = await (await client.get("/")).text()
    assert "The rate scan timed out." in page
    assert "<b>?</b>" not in page


async def test_a_long_list_is_paged_and_the_links_keep_the_filter(hotel, operator, client, monkeypatch) -> None:
    await operator.sign_in(client)
    await hotel.park(booking("1"), "e1")
    [one] = await ParkedEvents(hotel.services).find(Selection())

    async def many(*_: object) -> list[Any]:
        return [replace(one, name=str(number)) for number in range(10_000)]

    opened = []

    async def identified(_: object, messages: list[Any], *__: object) -> list[Any]:
        opened.append(len(messages))
        return messages

    monkeypatch.setattr(ParkedEvents, "find", many)
    monkeypatch.setattr(ParkedEvents, "identified", identified)
    first = await (await client.get("/parked?reason=Refused")).text()
    assert (first.count('type="checkbox" name="name"'), "Page 1 of 100" in first) == (100, True)
    assert 'href="/parked?page=2&amp;reason=Refused"' in first
    assert "Page 100 of 100" in await (await client.get("/parked?page=9999")).text()
    assert "Page 1 of 100" in await (await client.get("/parked?page=-1")).text()
    assert opened == [100] * 3


async def test_resolving_a_call_requires_json_and_is_previewed_and_audited(hotel, operator, client) -> None:
    await operator.sign_in(client)
    await hotel.deliver(booking("1", fault="Uncertain"), "m")
    [name] = re.findall(r'name="name" value="([^"]+)"', await (await client.get("/effects")).text())
    form = {"name": name, "effect": "charge", "answer": "done"}
    assert (await operator.posts(client, "/effects/resolve", **form, result="taken")).status == 409
    shown = await (await operator.posts(client, "/effects/resolve", **form, result='{"chargeId": "7"}')).text()
    assert (await find_actions(hotel.services), "chargeId" in shown) == ([], True)
    [plan] = re.findall(r'name="plan" value="([^"]+)"', shown)
    assert (await operator.posts(client, "/do", plan=plan, why="They say so.")).status == 200
    [action] = await find_actions(hotel.services)
    assert (action.action, action.subject, action.parameters["result"]) == ("resolve", name, {"chargeId": "7"})


async def test_the_overview_names_a_session_with_a_gap_as_text(hotel, operator, client) -> None:
    await operator.sign_in(client)
    await hotel.dead_letter(ServiceBusMessage(booking("1"), message_id="m", session_id=HOSTILE), queue="stays")
    text = await (await client.get("/")).text()
    assert "<script" not in text
    assert f"Session {HOSTILE} has a gap" in html.unescape(text)
