"""Makes the local Service Bus of `dev` deliver its scheduled messages early."""

import asyncio
import time
from datetime import UTC, datetime
from pathlib import Path

import aiohttp

from ...idempotency.outbox.stored_messages import field_of
from ...network.http_client import client_session
from ..environment.cosmos_queries import MAX_RESULTS
from ..environment.services import Services
from ..environment.settings_file import read_object
from ..errors import InvalidRequest, ServiceUnavailable

_CONTROL_SECONDS = 10.0
_POLL_SECONDS = 0.2


async def wait_for_outbox(services: Services, destination: str, seconds: float) -> bool:
    """Wait until the relay has sent what has been published to the destination so far. Return whether it has."""
    started_at = datetime.now(UTC)
    deadline = time.monotonic() + seconds

    while await _has_unsent(services, destination, started_at):
        if time.monotonic() >= deadline:
            return False
        await asyncio.sleep(_POLL_SECONDS)
    return True


async def _has_unsent(services: Services, destination: str, before: datetime) -> bool:
    for container in services.runtime.relays:
        unsent = await services.queries(container).unsent(before, MAX_RESULTS)
        destinations = {str(field_of(stored.body, "destination")).lower() for stored in unsent}
        if destination.lower() in destinations or len(unsent) == MAX_RESULTS:  # A full list may hide some.
            return True
    return False


async def deliver_scheduled(settings_file: Path, entity: str) -> list[str]:
    """Return the ids of the delivered messages. Raises `InvalidRequest` or `ServiceUnavailable`."""
    broker = read_object(settings_file)["controls"].get("service-bus")
    if not broker:
        raise InvalidRequest("Nothing was delivered: the app has no queue or topic in Service Bus.")

    try:
        async with client_session(timeout=aiohttp.ClientTimeout(_CONTROL_SECONDS)) as session:
            response = await session.post(f"{broker}/scheduled/deliver", json={"entity": entity})
            answer = await response.json()
    except (aiohttp.ClientError, TimeoutError) as error:
        raise ServiceUnavailable("The local Service Bus did not respond. Check the output of dev.") from error

    if not response.ok:
        raise InvalidRequest(f"Nothing was delivered: {answer['error']}.")
    return list(answer["delivered"])
