"""Detects that the host does not complete the messages of a function that leaves completion to it.

The function cannot read that setting reliably: host.json, an app setting and the trigger's `auto_complete_messages` can
each decide it. So the check is based on the symptom, a message that is redelivered after the function has succeeded.
"""

import azure.functions as func

from ..idempotency.warn_once import warn_once

_SUCCESSES = 3
"""Successful invocations for one message before the warning. A single lost lock explains two."""
_MAX_TRACKED = 1000
"""Only the first messages of a process are tracked, because a wrong setting affects every message."""
_returned: dict[tuple[str, str, int], set[tuple[int | None, str | None]]] = {}
"""The delivery count and lock token of each successful invocation, by consumer, source and sequence number."""


def expect_completion(consumer: str, source: str, message: func.ServiceBusMessage) -> None:
    """Record that the host should now complete this message. Warn if it has repeatedly not done so."""
    if message.sequence_number is None:
        return
    key = consumer, source, message.sequence_number
    if key not in _returned and len(_returned) >= _MAX_TRACKED:
        return
    invocations = _returned.setdefault(key, set())
    if len(invocations) < _SUCCESSES:
        invocations.add((message.delivery_count, message.lock_token))
    if len(invocations) == _SUCCESSES:
        warn_once(
            "Consumer %s keeps receiving a message from %s that it has already processed. The host probably does not "
            "complete messages (autoCompleteMessages in host.json), so each one is redelivered until it is "
            "dead-lettered. Pass a Settlement to service_bus.consume, or set auto_complete_messages=True on the "
            "trigger.",
            consumer,
            source,
        )
