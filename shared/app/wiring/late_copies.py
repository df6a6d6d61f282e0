"""Warns of copies that come shortly before their markers expire, because a later copy would be processed again.

Only a default retention is watched. An app that has chosen its own may rely on the expiry, as a reminder does.
"""

from datetime import timedelta

from ...idempotency import Clock, DeliveryEnded, Duplicate, RetentionWindow
from ...idempotency.diagnostics.mistakes import warn_once
from ...idempotency.hooks import Event, Hook

_NOTICE = timedelta(weeks=1)
_LONGEST_SHARE = 0.25
"""The notice is at most this part of the retention. Otherwise a short retention would make every copy a late one."""


def watching_late_copies(hook: Hook, retention: RetentionWindow, clock: Clock) -> Hook:
    """Return a hook that logs the warning once for each consumer, and passes every event on to `hook`."""
    late_from = retention.duration - min(_NOTICE, _LONGEST_SHARE * retention.duration)

    def watch(event: Event) -> None:
        if isinstance(event, DeliveryEnded) and isinstance(event.outcome, Duplicate):
            sent_at = event.delivery.enqueued_at or clock.now()
            if sent_at - event.outcome.processed_at >= late_from:
                warn_once(
                    "%s: A copy arrived shortly before the end of its marker's retention of %s. A later copy is "
                    "processed again. Choose the period with retention= now, because it applies only to new markers.",
                    event.consumer,
                    str(retention.duration).removesuffix(", 0:00:00"),
                )
        hook(event)

    return watch
