"""Questions to Application Insights, as whoever is signed in."""

import asyncio
from collections.abc import Mapping, Sequence
from http import HTTPStatus
from pathlib import Path
from typing import Any

from aiohttp import ClientError, ClientResponseError, ClientSession
from azure.core.credentials_async import AsyncTokenCredential
from azure.core.exceptions import AzureError, ClientAuthenticationError

from ..idempotency import TransientFailure
from .services import Services

_QUERIES = Path(__file__).with_name("queries")
_PUBLIC_CLOUD = "https://api.applicationinsights.io"
"""Where Application Insights is asked, unless its connection string has a `QueryEndpoint`. That member is ours:
Microsoft's only say where telemetry is sent."""
_ANSWERS_WITHIN = 8.0
"""Seconds; of these, a person's token takes one to three."""
_REFUSED = (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN)

type Row = Mapping[str, Any]
"""Values by the names of their columns."""


class NoTelemetry(Exception):
    """The text says why, in two words; docs/operations.md explains them."""


async def ask(services: Services, query: str, given: str = "") -> Sequence[Row]:
    """The answer to one of the queries in `queries/`, by its name. Raises `NoTelemetry`.

    `given`: statements that come before it.
    """
    members = dict(each.partition("=")[::2] for each in (services.insights or "").split(";"))
    if not (id := members.get("ApplicationId")):
        raise NoTelemetry("not configured")
    endpoint = members.get("QueryEndpoint", _PUBLIC_CLOUD).rstrip("/")
    text = given + (_QUERIES / f"{query}.kql").read_text("utf-8")
    try:
        async with asyncio.timeout(_ANSWERS_WITHIN):
            return await _rows(endpoint, id, services.credential if services.has_storage else None, text)
    except ClientAuthenticationError as error:
        raise NoTelemetry("access denied") from error
    except ClientResponseError as refusal:
        raise NoTelemetry("access denied" if refusal.status in _REFUSED else "no response") from refusal
    except (AzureError, ClientError, TimeoutError, TransientFailure) as error:
        raise NoTelemetry("no response") from error


async def _rows(endpoint: str, id: str, credential: AsyncTokenCredential | None, query: str) -> Sequence[Row]:
    """`credential`: that of the storage account. With a key in it nobody is signed in, and none is needed here."""
    headers = {}
    if credential:
        token = await credential.get_token(f"{endpoint}/.default")
        headers["Authorization"] = f"Bearer {token.token}"
    async with (
        ClientSession(headers=headers, raise_for_status=True) as session,
        session.post(f"{endpoint}/v1/apps/{id}/query", json={"query": query}) as response,
    ):
        [table] = (await response.json())["tables"]
    names = [column["name"] for column in table["columns"]]
    return [dict(zip(names, row, strict=True)) for row in table["rows"]]
