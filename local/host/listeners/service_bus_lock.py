"""Locks of messages and sessions: settling a message once, and keeping a lock while a function works."""

import asyncio
import logging
from collections.abc import Awaitable
from datetime import UTC, datetime, timedelta
from typing import Protocol

from azure.servicebus import ServiceBusReceivedMessage
from azure.servicebus.aio import ServiceBusReceiver
from azure.servicebus.exceptions import (
    MessageAlreadySettled,
    MessageLockLostError,
    ServiceBusError,
    SessionLockLostError,
)

from ..clock import Clock

# Deadline of one settlement or renewal; half of the shortest lock that hosted services use is far more than enough.
SETTLE_DEADLINE = 15.0
# .NET's SDK renews this long before the lock ends, or at half of what is left when that is sooner.
LONGEST_RENEWAL_BUFFER = timedelta(seconds=10)

_log = logging.getLogger(__name__)


class LockedMessage:
    """A peek-locked message, settled through the receiver it came from (a `Settleable`)."""

    def __init__(self, receiver: ServiceBusReceiver, received: ServiceBusReceivedMessage) -> None:
        self._receiver = receiver
        self.received = received
        self.settled = False
        # True even if the broker refused, for example because the lock had expired.
        self.settlement_attempted = False
        # For as long as the SDK shows it: it hides the token of a settled message.
        self.lock_token = str(received.lock_token)

    @property
    def message_id(self) -> str | None:
        """The sender's id, for logs."""
        return self.received.message_id

    @property
    def locked_until(self) -> datetime:
        """When the broker gives the message to someone else, in UTC by the broker's clock."""
        return self.received.locked_until_utc or datetime.now(UTC)

    async def complete(self) -> None:
        """Removes the message. Raises the SDK's error when the broker refuses."""
        await self._settle(self._receiver.complete_message(self.received))

    async def abandon(self) -> None:
        """Gives the message back. Raises the SDK's error when the broker refuses."""
        await self._settle(self._receiver.abandon_message(self.received))

    async def dead_letter(self, reason: str | None, description: str | None) -> None:
        """Dead-letters the message. Raises the SDK's error when the broker refuses."""
        await self._settle(self._receiver.dead_letter_message(self.received, reason, description))

    async def defer(self) -> None:
        """Sets the message aside. Raises the SDK's error when the broker refuses."""
        await self._settle(self._receiver.defer_message(self.received))

    async def renew_lock(self) -> None:
        """Restarts the lock's duration. Raises the SDK's error when the broker refuses."""
        await self._receiver.renew_message_lock(self.received, timeout=SETTLE_DEADLINE)

    async def _settle(self, settlement: Awaitable[None]) -> None:
        self.settlement_attempted = True
        async with asyncio.timeout(SETTLE_DEADLINE):
            await settlement
        self.settled = True


class Lock(Protocol):
    """What can be kept locked."""

    @property
    def locked_until(self) -> datetime:
        """When the broker gives it to someone else, in UTC by the broker's clock."""

    async def renew_lock(self) -> None:
        """Restarts the lock's duration. Raises the SDK's error when the broker refuses."""


async def keep_locked(lock: Lock, name: str, clock: Clock, last_renewal: datetime) -> None:
    """Renews the lock shortly before it ends, until cancelled, until it is lost, or until `last_renewal`."""
    while True:
        left = lock.locked_until - clock.now()
        if left <= timedelta():
            return
        due = lock.locked_until - min(left / 2, LONGEST_RENEWAL_BUFFER)
        if due > last_renewal:
            return
        await clock.sleep_until(due)
        try:
            await lock.renew_lock()
            _log.debug("the lock of %s was renewed", name)
        except (MessageLockLostError, SessionLockLostError, MessageAlreadySettled):
            return  # nothing left to keep: settled by the function, or gone to another receiver
        except ServiceBusError as error:
            _log.warning("the lock of %s was not renewed, and will be tried again: %s", name, error)
