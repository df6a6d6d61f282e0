"""Calls the controls of the local host that `dev` runs."""

from collections.abc import Mapping
from typing import Any

import aiohttp

from ...network.http_client import client_session
from ..errors import InvalidRequest, ServiceUnavailable

_CONTROL_SECONDS = 60.0


async def post_to_host(url: str, request: Mapping[str, Any], refusal: str) -> dict[str, Any]:
    """Raises `ServiceUnavailable`, or `InvalidRequest` with a text that begins with `refusal`."""
    timeout = aiohttp.ClientTimeout(request["wait"] + _CONTROL_SECONDS)
    try:
        async with client_session(timeout=timeout) as session, session.post(url, json=request) as response:
            answer: dict[str, Any] = await response.json()
    except (aiohttp.ClientError, TimeoutError) as error:
        raise ServiceUnavailable("The app is not running, or has stopped. Check the output of dev.") from error
    if not response.ok:
        raise InvalidRequest(f"{refusal}: {answer['error']}.")
    return answer
