"""Renews a Service Bus session's lock while one of its messages is processed.

The host renews the lock for at most `maxAutoLockRenewalDuration` after it accepts the session, however many messages
the session has (.NET SDK, `SessionReceiverManager`). Without further renewals, a busy session could lose its lock in
the middle of a message.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from datetime import timedelta

from .settling import SettlementError, Settles

_RENEWALS = 3
"""The number of renewals per lock duration. If one fails, the next still happens before the lock expires."""


@asynccontextmanager
async def kept_locked(settlement: Settles, session_id: str, lock: timedelta) -> AsyncIterator[None]:
    """Renew the session's lock periodically until the block ends. `lock` is the entity's lock duration.

    A failed renewal is not reported. If the lock is lost, settling the message fails, and that is reported.
    """

    async def renew() -> None:
        while True:
            with suppress(SettlementError):
                await settlement.renew_session(session_id)
            await asyncio.sleep(lock.total_seconds() / _RENEWALS)

    renewing = asyncio.create_task(renew())
    try:
        yield
    finally:
        renewing.cancel()
        await asyncio.wait({renewing})
