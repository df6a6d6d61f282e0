"""Advises on a failed message whose key is finished, and whose recorded output the host may be refusing.

`once` records an output before the host has accepted it. Every copy repeats that value without running the function,
so corrected code helps only after the key has been freed.
"""

from contextlib import suppress

from ...commands import Command, freeing_key
from ...environment.services import Services
from ...errors import InvalidRequest, ServiceUnavailable
from ...next_steps import Step
from .keys import marker_of

_FREE = (
    "If the host refuses the output that was recorded for it, correct the code, free its key, and resubmit it. "
    "The whole function then runs again, and repeats its work."
)
_REPEATED = "A message whose key is finished repeats its recorded output, even after the code has been corrected."


def repeats_outputs(services: Services, function: str) -> bool:
    """Whether a copy writes recorded values to the function's output bindings."""
    protected = services.once_functions[function]
    has_outputs = any(str(binding["direction"]).upper() == "OUT" for binding in protected.bindings.values())
    return has_outputs and protected.declaration.outputs == "repeat"


async def freeing(services: Services, function: str, key: str | None) -> Step | None:
    """Return the step that lets corrected code run, if the key is finished and repeats a recorded output.

    It is only advice, so a failure of the store is ignored.
    """
    if not repeats_outputs(services, function):
        return None

    marker = None
    with suppress(InvalidRequest, ServiceUnavailable):
        marker = await marker_of(services, function, key)
    if marker is None or marker.result is None:
        return None

    return Step(_FREE, freeing_key("dead-letters", function, marker.key), takes_many=True, is_irreversible=True)


def finding_keys(listing: Command) -> Step:
    """Advise on a whole queue, whose keys have not been read."""
    return Step(f"{_REPEATED} If the host refuses that output, the list shows how to free the key.", listing)
