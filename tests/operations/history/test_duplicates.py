"""Tests how the console queries the percentage of duplicates, using a local substitute for Application Insights."""

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import AsyncExitStack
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
from shared.operations.environment import insights
from shared.operations.environment.services import Services
from shared.operations.environment.target import Target, is_local
from shared.operations.history.duplicates import duplicates
from tests.support import hotel

LOCAL = {"AzureWebJobsStorage": "UseDevelopmentStorage=true"}
KEYED = {"AzureWebJobsStorage": f"AccountName=shop;AccountKey={'A' * 86}==;EndpointSuffix=invalid"}
KEYLESS = {"AzureWebJobsStorage__blobServiceUri": "https://shop.blob.invalid"}
NO_STORAGE = {"ServiceBusConnection__fullyQualifiedNamespace": "shop.invalid"}
EXPORT = "PYTHON_APPLICATIONINSIGHTS_ENABLE_TELEMETRY"


async def shares_of(insights: str, settings: Mapping[str, str] = LOCAL, file: str | None = None) -> Mapping[str, str]:
    """`insights` is the app's Application Insights connection string, and `file` the source of its settings."""
    values = {**settings, "APPLICATIONINSIGHTS_CONNECTION_STRING": insights}
    async with AsyncExitStack() as opened:
        services = Services.of(hotel.app, Target("the test", values, path=Path(file) if file else None))
        opened.push_async_callback(services.close)
        return await duplicates(services)


class FakeCredential(AsyncTokenCredential):
    """A fake Azure credential. If `token` is None, it behaves as if the user is not signed in."""

    def __init__(self, token: str | None) -> None:
        self.token = token
        self.requests = 0

    async def get_token(self, *scopes: str, **_: object) -> AccessToken:
        self.requests += 1
        if not self.token:
            raise ClientAuthenticationError("Run az login.")
        return AccessToken(f"{self.token} for {scopes[0]}", 0)

    async def close(self) -> None: ...

    async def __aexit__(self, *_: object) -> None: ...


@pytest.fixture(autouse=True)
def user(monkeypatch: pytest.MonkeyPatch) -> FakeCredential:
    """Replace the sign-in, so that no test looks for a real credential."""
    credential = FakeCredential("good")
    monkeypatch.setattr("shared.operations.environment.credential.DefaultAzureCredential", lambda **_: credential)
    return credential


@pytest.fixture
async def api(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[SimpleNamespace]:
    """Serve the query API. It counts as the public endpoint under `/azure`, and as a local stand-in under `/local`."""
    api = SimpleNamespace(status=200, rows=[], tokens=[])

    async def answer(request: web.Request) -> web.Response:
        api.tokens.append(request.headers.get("Authorization"))
        columns = [{"name": name} for name in ("consumer", "duplicates", "deliveries")]
        return web.json_response({"tables": [{"columns": columns, "rows": api.rows}]}, status=api.status)

    service = web.Application()
    service.router.add_post("/{place}/v1/apps/ours/query", answer)
    async with TestServer(service) as server:
        api.public, api.local = str(server.make_url("/azure")), str(server.make_url("/local"))
        monkeypatch.setattr(insights, "_PUBLIC_CLOUD", api.public)
        monkeypatch.setattr(insights, "is_local", lambda url: url != api.public and is_local(url))
        yield api


def metric(number: int, outcome: str, ago: timedelta) -> dict[str, Any]:
    """Return a metric that counts `bookings` deliveries with this outcome, in Azure Monitor exporter format."""
    attributes = {"consumer": "bookings", "outcome": outcome}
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
        shares = await shares_of(monitor.connection_string)
    assert (shares["bookings"], shares["stays"]) == ("25.0%", "no deliveries")


@pytest.mark.parametrize(
    ("token", "status", "why"),
    [
        ("good", 200, "no deliveries"),
        ("good", 204, "no deliveries"),
        ("good", 403, "access denied; a new role can take an hour"),
        ("good", 503, "no response"),
        (None, 200, "needs `azd auth login` or `az login`"),
    ],
    ids=["answered", "no data yet", "no right", "outage", "not signed in"],
)
async def test_the_query_uses_the_users_token_and_a_failure_names_its_cause(
    api: Any, user: FakeCredential, token: str | None, status: int, why: str
) -> None:
    user.token, api.status = token, status
    assert set((await shares_of("ApplicationId=ours", KEYLESS)).values()) == {why}
    assert api.tokens == ([f"Bearer good for {api.public}/.default"] if token else [])


@pytest.mark.parametrize("settings", [KEYED, NO_STORAGE])
async def test_the_user_is_signed_in_whatever_storage_uses(api: Any, settings: Mapping[str, str]) -> None:
    await shares_of("ApplicationId=ours", settings)
    assert api.tokens == [f"Bearer good for {api.public}/.default"]


@pytest.mark.parametrize("settings", [LOCAL, KEYED, KEYLESS])
async def test_a_stand_in_gets_no_token(api: Any, user: FakeCredential, settings: Mapping[str, str]) -> None:
    await shares_of(f"ApplicationId=ours;QueryEndpoint={api.local}/", settings)
    assert (api.tokens, user.requests) == ([None], 0)


async def test_local_services_never_cause_a_sign_in(api: Any, user: FakeCredential) -> None:
    assert set((await shares_of("ApplicationId=ours")).values()) == {"not queried for local services"}
    assert (api.tokens, user.requests) == ([], 0)


@pytest.mark.parametrize(
    ("file", "settings", "is_named"),
    [
        ("deployed.json", {}, True),
        ("deployed.json", {EXPORT: "false"}, True),
        ("deployed.json", {EXPORT: "True"}, False),
        ("deployed.json", {"PYTHON_ENABLE_OPENTELEMETRY": "1"}, False),
        (".azure/prod/settings.json", {}, False),
        (".azure/prod/operator.json", {}, False),
        (None, {}, False),
        (None, {EXPORT: "0"}, True),
    ],
)
async def test_an_empty_result_is_unknown_if_the_settings_lack_the_export(
    api: Any, file: str | None, settings: dict[str, str], is_named: bool
) -> None:
    shares = await shares_of("ApplicationId=ours", KEYED | settings, file)
    assert shares["bookings"] == (f"the settings lack {EXPORT}=true" if is_named else "no deliveries")
    api.rows = [["bookings", 1, 2]]
    assert (await shares_of("ApplicationId=ours", KEYED | settings, file))["bookings"] == "50.0%"


async def test_a_slow_query_times_out(api: Any, user: FakeCredential, monkeypatch: pytest.MonkeyPatch) -> None:
    """A slow Application Insights query must not delay the whole console page."""
    monkeypatch.setattr(insights, "_TIMEOUT", 0.01)
    monkeypatch.setattr(user, "get_token", lambda *_, **__: asyncio.Event().wait())
    assert set((await shares_of("ApplicationId=ours", KEYED)).values()) == {"no response"}


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("", "the settings lack APPLICATIONINSIGHTS_CONNECTION_STRING"),
        (f"InstrumentationKey={INSTRUMENTATION_KEY}", "APPLICATIONINSIGHTS_CONNECTION_STRING has no ApplicationId"),
    ],
)
async def test_no_query_is_sent_without_an_application_id(text: str, reason: str) -> None:
    assert set((await shares_of(text)).values()) == {reason}
