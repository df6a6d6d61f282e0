"""Defines the interface for sending outbox messages to a broker."""

from collections.abc import Sequence
from typing import Protocol

from ..idempotency import Outgoing, SendRefusal


class SendingRefused(Exception):
    """The broker refused the request, or a message cannot be expressed in the broker's format. Nothing was sent."""

    def __init__(self, reason: SendRefusal, description: str, *, heals_within: float = 0.0) -> None:
        """`description` is shown to operators and must not contain the message body.

        `heals_within` is the number of seconds during which a retry may still succeed, for example while a role
        assignment propagates. It is 0 if retrying cannot help.
        """
        super().__init__(f"{reason}: {description}")
        self.reason = reason
        self.description = description
        self.heals_within = heals_within

    @property
    def is_of_destination(self) -> bool:
        """Whether the cause lies with the destination, so that any other message would be refused too."""
        return self.reason in (SendRefusal.NO_SUCH_DESTINATION, SendRefusal.NOT_ALLOWED)


class Sender(Protocol):
    """A connection to one destination. It opens on first use, stays open, and reopens after a failure."""

    async def send(self, messages: Sequence[Outgoing]) -> Sequence[Outgoing]:
        """Send the first message and any others that can go in the same batch. Return those that the broker accepted.

        Messages with the same session id or partition key must be sent in the given order.

        Raises `SendingRefused` if the request is refused. Raises `TransientFailure` if the error may be temporary, such
        as an unreachable or throttling broker; the messages may or may not have been sent.
        """
        ...

    async def close(self) -> None: ...
