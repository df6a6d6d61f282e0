"""Runs queries against Application Insights as the signed-in user."""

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
"""The default endpoint for queries. A `QueryEndpoint` key in the connection string overrides it.

This project defines that key, because Microsoft's connection strings have no endpoint for queries.
"""
_TIMEOUT = 8.0
"""The timeout in seconds for one query, including the one to three seconds needed to get the user's token."""
_ACCESS_DENIED = (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN)

type Row = Mapping[str, Any]
"""One row of a query result, keyed by column name."""


class NoTelemetry(Exception):
    """Application Insights cannot be queried. The error message briefly states why; see docs/console.md."""


async def ask(services: Services, query: str, given: str = "") -> Sequence[Row]:
    """Run the query with this name in `queries/`, and return its rows. Raises `NoTelemetry`.

    `given` holds KQL statements to put before the query.
    """
    members = dict(each.partition("=")[::2] for each in (services.insights or "").split(";"))
    if not (id := members.get("ApplicationId")):
        raise NoTelemetry("not configured")
    endpoint = members.get("QueryEndpoint", _PUBLIC_CLOUD).rstrip("/")
    text = given + (_QUERIES / f"{query}.kql").read_text("utf-8")
    try:
        async with asyncio.timeout(_TIMEOUT):
            return await _rows(endpoint, id, services.credential if services.has_storage else None, text)
    except ClientAuthenticationError as error:
        raise NoTelemetry("access denied") from error
    except ClientResponseError as refusal:
        raise NoTelemetry("access denied" if refusal.status in _ACCESS_DENIED else "no response") from refusal
    except (AzureError, ClientError, TimeoutError, TransientFailure) as error:
        raise NoTelemetry("no response") from error


async def _rows(endpoint: str, id: str, credential: AsyncTokenCredential | None, query: str) -> Sequence[Row]:
    """Send the query and return its rows.

    `credential` is the same credential that is used for the storage account. It is None if the storage account is
    accessed with an account key, and the query is then sent without a token.
    """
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
