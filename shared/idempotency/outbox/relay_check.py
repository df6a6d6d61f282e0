"""Warns when a consumer publishes to a destination for which this process has no relay to send the stored messages."""

from collections.abc import Iterable

from ..diagnostics.mistakes import warn_once

_relayed: set[str] = set()


def register_relay(destinations: Iterable[str]) -> None:
    """Record that this process has a relay for the named destinations."""
    _relayed.update(destinations)


def check_relay(consumer: str, destination: str) -> None:
    """Warn if a committed outgoing message has no relay here. This is no error, because another app may relay it."""
    if destination not in _relayed:
        warn_once(
            "Consumer %s published a message to %s, but this process has created no OutboxRelay for that destination. "
            "Unless another app relays this container, the message stays in the outbox. Create an OutboxRelay at "
            "import, and call it from a change feed trigger (feed.relay) and from a timer (sweep).",
            consumer,
            destination,
        )
