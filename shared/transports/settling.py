"""Defines the interface for completing, abandoning and dead-lettering a Service Bus message."""

from typing import Protocol


class SettlementError(Exception):
    """The host was unreachable or refused the settlement. The message is redelivered when its lock expires."""


class Settles(Protocol):
    """A client that completes, abandons or dead-letters a message, given its lock token."""

    async def complete(self, lock_token: str) -> None:
        """Remove the message from its queue. Raises `SettlementError`."""
        ...

    async def dead_letter(self, lock_token: str, reason: str, description: str) -> None:
        """Move the message to the dead-letter queue. Raises `SettlementError`."""
        ...

    async def renew_session(self, session_id: str) -> None:
        """Renew the session's lock. Raises `SettlementError`."""
        ...

    async def abandon(self, lock_token: str) -> None:
        """Release the message's lock, so that it is redelivered. Raises `SettlementError`."""
        ...
