"""Measures how the CPU time of a message is split among the library's components.

It samples the stack, because a tracing profiler would overstate code that makes many small calls.
"""

import signal
from collections import Counter
from collections.abc import Sequence
from types import FrameType

from shared.idempotency import Delivery

from .measuring import Phase, Variant, received

_INTERVAL = 0.001
"""The CPU time between stack samples, in seconds. The kernel rounds it up to the resolution of its timer."""
_BASELINE = "Cosmos DB SDK, HTTP, event loop"
_COMPONENTS = {
    "azure.cosmos": _BASELINE,
    "shared.retail": "parsing and handler",
    "shared.app.messages.json_reader": "parsing and handler",
    "shared.telemetry.metrics": "metrics",
    "shared.telemetry": "spans and logs",
    "shared.idempotency.keys": "key and fingerprint",
    "shared.idempotency": "pipeline, unit of work, marker, cache",
    "shared.stores": "store: validation, deadline, session",
    "shared": "trigger and decorator",
}
"""The component name for each module prefix.

Each stack sample counts towards the innermost frame whose module is listed here. OpenTelemetry is not listed, so its
time counts towards the component that called it.
"""


async def print_profile(variant: Variant, deliveries: Sequence[Delivery]) -> None:
    """Process the messages one at a time, and print the share of CPU time that each library component used."""
    messages = [variant.prepare(received(delivery, Phase.NEW)) for delivery in deliveries]
    samples: Counter[str] = Counter()
    signal.signal(signal.SIGPROF, lambda _, frame: samples.update([_component(frame)]))
    signal.setitimer(signal.ITIMER_PROF, _INTERVAL, _INTERVAL)
    try:
        with variant.context():
            for message in messages:
                await variant.handle(message)
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)
    print(f"\n{samples.total()} stack samples\n\n| component | share of CPU |\n|---|---|")
    for component, count in samples.most_common():
        print(f"| {component} | {count / samples.total():.0%} |")


def _component(frame: FrameType | None) -> str:
    while frame:
        for prefix, component in _COMPONENTS.items():
            if frame.f_globals.get("__name__", "").startswith(prefix):
                return component
        frame = frame.f_back
    return _BASELINE
