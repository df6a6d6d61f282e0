"""Repeats the requests of a command or the console that Cosmos DB throttles. They were not executed, so that is safe.

A worker's client does not do this, because consumers retry. The repeats happen in the SDK's transport, because its own
retry option does not fit into the stores' timeouts: it applies twice to a query, and its last wait has no limit. That
option also ignores a batch in which one operation is throttled.
"""

import json
import math
from http import HTTPStatus
from typing import Any

from azure.core.pipeline.transport import AioHttpTransport

from ...idempotency import Clock, SystemClock

_RETRY_SECONDS = 3.0
"""How long one request is repeated. This is less than the timeout of a read."""
_FIRST_DELAY = 0.01
"""The shortest delay in seconds. It doubles with each repeat, so that a command adds little to the load."""


class CosmosThrottling:
    """Creates the transport of a Cosmos DB client, and remembers when that client was last throttled."""

    def __init__(self) -> None:
        self.clock: Clock = SystemClock()
        self.throttled_until = -math.inf

    @property
    def is_recent(self) -> bool:
        """Whether throttling explains a timeout now. The waits of several requests can add up to one."""
        return self.clock.monotonic() < self.throttled_until + _RETRY_SECONDS

    def transport(self, *, session: Any) -> AioHttpTransport:
        return _RepeatingTransport(self, session=session)


class _RepeatingTransport(AioHttpTransport):  # type: ignore[misc]
    def __init__(self, throttling: CosmosThrottling, *, session: Any) -> None:
        super().__init__(session=session)
        self._throttling = throttling

    async def send(self, request: Any, **options: Any) -> Any:
        clock = self._throttling.clock
        deadline = clock.monotonic() + _RETRY_SECONDS
        shortest = _FIRST_DELAY

        while True:
            response = await super().send(request, **options)
            requested = _requested_delay(response)
            if requested is None:
                return response

            self._throttling.throttled_until = clock.monotonic() + requested
            delay = max(requested, shortest)
            if clock.monotonic() + delay > deadline:
                return response

            await clock.sleep(delay)
            shortest *= 2


def _requested_delay(response: Any) -> float | None:
    """Return the seconds that a throttled request must wait, or None if the request was not throttled."""
    milliseconds = response.headers.get("x-ms-retry-after-ms") or 0
    if response.status_code == HTTPStatus.TOO_MANY_REQUESTS:
        return float(milliseconds) / 1000

    if response.status_code == HTTPStatus.MULTI_STATUS:  # The whole batch has been rolled back.
        for operation in json.loads(response.body()):
            if operation["statusCode"] == HTTPStatus.TOO_MANY_REQUESTS:
                return float(operation.get("retryAfterMilliseconds") or milliseconds) / 1000
    return None
