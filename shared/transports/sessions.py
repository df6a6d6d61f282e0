"""Renews a Service Bus session's lock while one of its messages is processed.

The host renews the lock for at most `maxAutoLockRenewalDuration` after it accepts the session, however many messages
the session has (.NET SDK, `SessionReceiverManager`). Without further renewals, a busy session could lose its lock in
the middle of a message.

The host finds the session by its id alone. If two functions on one instance process sessions with the same id, a
renewal can extend the other function's lock, which looks like a success, or fail because the other has finished.
"""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from datetime import timedelta

from .settling import SettlementError, Settles

_RENEWALS = 3
"""The number of renewals per lock duration. If one fails, the next still happens before the lock expires."""


def _explained(error: SettlementError) -> SettlementError:
    if "not found" not in str(error):
        return error
    return SettlementError(
        f"{error} Another function on this instance probably had the same session id. At worst, the message is "
        "delivered again."
    )


@asynccontextmanager
async def kept_locked(
    settlement: Settles, session_id: str, lock: timedelta, report: Callable[[SettlementError], None] | None = None
) -> AsyncIterator[None]:
    """Renew the session's lock periodically until the block ends. `lock` is the entity's lock duration.

    Renewals continue after a failure. Only the first failure is passed to `report`, so that a lost lock does not flood
    the log.
    """

    async def renew() -> None:
        reported = False
        while True:
            try:
                await settlement.renew_session(session_id)
            except SettlementError as error:
                if report and not reported:
                    reported = True
                    report(_explained(error))
            await asyncio.sleep(lock.total_seconds() / _RENEWALS)

    renewing = asyncio.create_task(renew())
    try:
        yield
    finally:
        renewing.cancel()
        await asyncio.wait({renewing})
