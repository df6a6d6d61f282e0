"""Names the external calls that failed messages have left open. Discarding a message does not settle them."""

from collections.abc import Sequence
from itertools import batched

from ....app import Declared, Service
from ....idempotency import Reason
from ...environment.app_code import AppCode
from ...environment.services import Services
from ...errors import InvalidRequest, ServiceUnavailable, gather
from ..copies.prediction import RETRY_BUDGET
from ..copies.repeated_calls import markers_of, unsettled_calls
from ..model import OpenMessage
from ..once import keys as once_keys
from ..once import poison_queues
from ..once.keys import KeyState
from ..sources import once_queues

_READS_AT_ONCE = 100
_NOT_CHECKED = "It may have open external calls, which could not be read."
_OF_ONCE = {
    KeyState.STOPPED: "Its call of {function} is in doubt, and its key stays stopped. `effects list` shows it.",
    KeyState.CLAIMED: "Its call of {function} has crashed, or is still running.",
}


async def open_calls(services: Services, messages: Sequence[OpenMessage]) -> dict[str, str]:
    """Return a remark for each of one consumer's messages that has open calls, by its name.

    A message that has reused another's id is left out, because the calls under that id are not its own.
    """
    own = [message for message in messages if message.failed.reason != Reason.FINGERPRINT_MISMATCH]
    if not own:
        return {}

    failed = own[0].failed
    declared = services.consumers.get(failed.successor or failed.consumer)
    function = _once_function(services, failed.consumer)
    try:
        if function:
            return await _of_once_function(services, function, own)
        return await _of_consumer(services, declared, own) if declared and declared.consumer.effects else {}
    except (InvalidRequest, ServiceUnavailable):  # A discard does not need the database.
        return {message.failed.name: _NOT_CHECKED for message in own}


def _once_function(services: Services, name: str) -> str | None:
    if name in services.once_functions:
        return name
    if name in services.consumers:
        return None

    poison_queue = poison_queues.by_name(services).get(name)
    source = poison_queue.source if poison_queue else once_queues.by_name(services).get(name)
    return source.owner if source else None


async def _of_consumer(services: Services, declared: Declared, messages: Sequence[OpenMessage]) -> dict[str, str]:
    if declared.consumer.name in AppCode.current().given_up:  # Finding the markers would run the same code.
        return {message.failed.name: _NOT_CHECKED for message in messages}

    async with services.calling(Service.COSMOS, timeout=RETRY_BUDGET):
        found = await markers_of(declared, messages)

    remarks = {}
    for message, markers in zip(messages, found, strict=True):
        calls = ", ".join(f"{name} ({record.state.value})" for name, record in unsettled_calls(markers))
        if calls:
            remarks[message.failed.name] = f"These external calls stay open: {calls}. `effects list` shows them."
    return remarks


async def _of_once_function(services: Services, function: str, messages: Sequence[OpenMessage]) -> dict[str, str]:
    remarks = {}
    for some in batched(messages, _READS_AT_ONCE):
        states = await gather(once_keys.state_of(services, function, message.failed.key) for message in some)
        for message, state in zip(some, states, strict=True):
            if state in _OF_ONCE:
                remarks[message.failed.name] = _OF_ONCE[state].format(function=function)
    return remarks
