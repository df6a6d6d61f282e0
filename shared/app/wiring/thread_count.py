"""Works out how many threads a `def` handler needs: one for each message that the host can give it at once."""

import os
from collections.abc import Mapping

from ...host_rules.host_json import read_host_settings
from ..declarations import Trigger

_UNLIMITED = 100
"""The number of threads where the host sets no fixed limit. Further messages wait for a thread."""
_MAX_THREADS = 1_000


def thread_count(trigger: Trigger, environment: Mapping[str, str]) -> int:
    """Threads start on demand, so the count errs on the high side."""
    host = read_host_settings(environment) or {}

    def setting(path: str, default: int) -> int:
        text = host.get(f"extensions:{path}", "").strip()
        return min((int(text) if text.isdecimal() and len(text) < 10 else 0) or default, _MAX_THREADS)

    if trigger is Trigger.EVENT_HUB:
        return setting("eventhubs:maxeventbatchsize", 100)
    if trigger not in (Trigger.QUEUE, Trigger.SUBSCRIPTION):
        return setting("http:maxconcurrentrequests", _UNLIMITED)
    if host.get("concurrency:dynamicconcurrencyenabled", "").strip().lower() == "true":
        return _UNLIMITED
    calls = setting("servicebus:maxconcurrentcalls", 16) * (os.cpu_count() or 1)  # the host's limit is per core
    return min(max(calls, setting("servicebus:maxconcurrentsessions", 8)), _MAX_THREADS)
