"""Tests how the console queries the percentage of duplicates, using a local substitute for Application Insights."""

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
    """Return a fake `Services` object, through which the console reaches an app's consumers and Azure resources.

    `insights` is the app's Application Insights connection string.
    """
    consumers = ("place_order", "register_customer")
    return SimpleNamespace(consumers=consumers, insights=insights, has_storage=True, credential=credential)


class FakeCredential(AsyncTokenCredential):
    """A fake Azure credential. If `token` is None, it behaves as if the user is not signed in."""

    def __init__(self, token: str | None) -> None:
        self.token = token

    async def get_token(self, *scopes: str, **_: object) -> AccessToken:
        if not self.token:
            raise ClientAuthenticationError("Run az login.")
        return AccessToken(f"{self.token} for {scopes[0]}", 0)

    async def close(self) -> None: ...

    async def __aexit__(self, *_: object) -> None: ...


def metric(number: int, outcome: str, ago: timedelta) -> dict[str, Any]:
    """Return a metric that counts `place_order` deliveries with this outcome, in Azure Monitor exporter format."""
    attributes = {"consumer": "place_order", "outcome": outcome}
    metrics = [{"name": "idempotency.deliveries", "value": number}]
    return {
        "name": "Microsoft.ApplicationInsights.Metric",
        "time": (datetime.now(UTC) - ago).isoformat(),
        "iKey": INSTRUMENTATION_KEY,
        "data": {"baseType": "MetricData", "baseData": {"ver": 2, "metrics": metrics, "properties": attributes}},
    }


async def test_the_percentage_covers_all_outcomes_of_the_last_15_minutes(tmp_path: Path) -> None:
    items = [
        metric(1, "duplicate", timedelta(minutes=10)),
        metric(2, "processed", timedelta()),
        metric(1, "failed", timedelta()),
        metric(900, "duplicate", timedelta(minutes=16)),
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
async def test_the_query_uses_the_users_token_and_a_failure_names_its_cause(
    token: str | None, status: int, why: str
) -> None:
    asked = []

    async def answer(request: web.Request) -> web.Response:
        asked.append(request.headers["Authorization"])
        return web.json_response({"tables": [{"columns": [], "rows": []}]}, status=status)

    service = web.Application()
    service.router.add_post("/v1/apps/ours/query", answer)
    async with TestServer(service) as server:
        endpoint = str(server.make_url("")).rstrip("/")
        shares = await duplicates(app(f"ApplicationId=ours;QueryEndpoint={endpoint}/", FakeCredential(token)))
    assert set(shares.values()) == {why}
    assert asked == ([f"Bearer good for {endpoint}/.default"] if token else [])


async def test_a_slow_query_times_out(monkeypatch: pytest.MonkeyPatch) -> None:
    """A slow Application Insights query must not delay the whole console page."""
    monkeypatch.setattr("shared.operations.insights._TIMEOUT", 0.01)
    user = FakeCredential("good")
    monkeypatch.setattr(user, "get_token", lambda _: asyncio.Event().wait())
    assert set((await duplicates(app("ApplicationId=ours", user))).values()) == {"no response"}


async def test_no_query_is_sent_without_an_application_id() -> None:
    for insights in (None, f"InstrumentationKey={INSTRUMENTATION_KEY}"):
        assert set((await duplicates(app(insights))).values()) == {"not configured"}
