"""Finds another message's success when a failing message keeps the others of its batch from running.

Without such a success, a bad message cannot be told from an outage.
"""

from collections.abc import Callable, Sequence
from itertools import islice

from ..outcome import Processed
from ..state.delivery_state import DeliveryState
from .history import TryOnce

_PROBES = 3
"""If this many events in a row fail, it is taken for an outage. An outage that ends just then rejects at most these."""


async def overtake(
    first: DeliveryState, batch: Sequence[DeliveryState], try_once: TryOnce, may_skip: Callable[[Exception], bool]
) -> list[DeliveryState]:
    """Try the deliveries that wait behind `first`, and skip a few more if they fail too.

    If one succeeds, return the failures before it. The caller must reject them, so that none is applied out of order.
    Otherwise return nothing, and let all wait behind `first` again.
    """
    skipped, waiting = [first], _behind(first, batch)
    while len(skipped) <= _PROBES and (rest := _behind(skipped[-1], batch)):
        await try_once(rest)
        if _any_processed(rest):
            return skipped
        skipped += [state for state in rest if state.bug and may_skip(state.bug)]
        if skipped[-1] not in rest:
            break
    for state in waiting:
        state.wait_for(first)
    return []


def ends_a_healthy_batch(state: DeliveryState, batch: Sequence[DeliveryState]) -> bool:
    """Whether this is one of the last few failures of a batch in which another event was processed.

    No event may be left to succeed after these, so the earlier success has to do.
    """
    last_failures = islice((each for each in reversed(batch) if each.has_failed), _PROBES)
    return state in last_failures and _any_processed(batch)


def _behind(earlier: DeliveryState, batch: Sequence[DeliveryState]) -> list[DeliveryState]:
    return [state for state in batch if state.behind is earlier]


def _any_processed(states: Sequence[DeliveryState]) -> bool:
    return any(isinstance(state.outcome, Processed) for state in states)
