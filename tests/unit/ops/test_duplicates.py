"""The share of duplicates on the operators' page: asked of the stand-in for Application Insights, and not to be had."""

import asyncio
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import aiohttp
import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer
from azure.core.credentials import AccessToken
from azure.core.credentials_async import AsyncTokenCredential
from azure.core.exceptions import ClientAuthenticationError

from local.monitor import INSTRUMENTATION_KEY, Monitor
from shared.operations.duplicates import duplicates


def app(insights: str | None, credential: object = None) -> Any:
    """With two consumers, and telemetry there."""
    consumers = ("place_order", "register_customer")
    return SimpleNamespace(consumers=consumers, insights=insights, has_storage=True, credential=credential)


class Person(AsyncTokenCredential):
    """Somebody who is signed in, or is not."""

    def __init__(self, token: str | None) -> None:
        self.token = token

    async def get_token(self, *scopes: str, **_: object) -> AccessToken:
        if not self.token:
            raise ClientAuthenticationError("Run az login.")
        return AccessToken(f"{self.token} for {scopes[0]}", 0)

    async def close(self) -> None: ...

    async def __aexit__(self, *_: object) -> None: ...


def told(number: int, outcome: str, ago: timedelta) -> dict[str, Any]:
    """Deliveries of `place_order`, as the exporter tells them."""
    attributes = {"consumer": "place_order", "outcome": outcome}
    metrics = [{"name": "idempotency.deliveries", "value": number}]
    return {
        "name": "Microsoft.ApplicationInsights.Metric",
        "time": (datetime.now(UTC) - ago).isoformat(),
        "iKey": INSTRUMENTATION_KEY,
        "data": {"baseType": "MetricData", "baseData": {"ver": 2, "metrics": metrics, "properties": attributes}},
    }


async def test_the_share_is_that_of_the_last_minutes(tmp_path: Path) -> None:
    """Of all deliveries, whatever became of them; older ones no longer count."""
    items = [
        told(1, "duplicate", timedelta(minutes=10)),
        told(2, "processed", timedelta()),
        told(1, "failed", timedelta()),
        told(900, "duplicate", timedelta(minutes=16)),
    ]
    async with Monitor.serving(directory=tmp_path) as monitor, aiohttp.ClientSession() as session:
        await session.post(f"{monitor.endpoint}v2.1/track", json=items)
        shares = await duplicates(app(monitor.connection_string))
    assert shares == {"place_order": "25.0%", "register_customer": "no deliveries"}


@pytest.mark.parametrize(
    ("token", "status", "why"),
    [
        ("good", 200, "no deliveries"),
        ("good", 403, "access denied"),
        ("good", 503, "no response"),
        (None, 200, "access denied"),
    ],
    ids=["answered", "no right", "outage", "not signed in"],
)
async def test_who_is_signed_in_asks(token: str | None, status: int, why: str) -> None:
    """With a token for this very service; what stands in the way is told in two words."""
    asked = []

    async def answer(request: web.Request) -> web.Response:
        asked.append(request.headers["Authorization"])
        return web.json_response({"tables": [{"columns": [], "rows": []}]}, status=status)

    service = web.Application()
    service.router.add_post("/v1/apps/ours/query", answer)
    async with TestServer(service) as server:
        endpoint = str(server.make_url("")).rstrip("/")
        shares = await duplicates(app(f"ApplicationId=ours;QueryEndpoint={endpoint}/", Person(token)))
    assert set(shares.values()) == {why}
    assert asked == ([f"Bearer good for {endpoint}/.default"] if token else [])


async def test_a_slow_answer_is_not_waited_for(monkeypatch: pytest.MonkeyPatch) -> None:
    """The rest of the page would wait with it."""
    monkeypatch.setattr("shared.operations.insights._ANSWERS_WITHIN", 0.01)
    person = Person("good")
    monkeypatch.setattr(person, "get_token", lambda _: asyncio.Event().wait())
    assert set((await duplicates(app("ApplicationId=ours", person))).values()) == {"no response"}


async def test_without_telemetry_nothing_is_asked() -> None:
    """Neither where the settings name none, nor where they only say where to send it."""
    for insights in (None, f"InstrumentationKey={INSTRUMENTATION_KEY}"):
        assert set((await duplicates(app(insights))).values()) == {"not configured"}
