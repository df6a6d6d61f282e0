"""One destination: what is handed to it, in order, and what became of it."""

from collections.abc import Sequence
from dataclasses import dataclass, field

from ..idempotency import Outgoing, SendRefusal, TransientFailure, Unsent, WhenRefused
from .memory import Memory
from .outlet import Outlet
from .sender import SendingRefused


@dataclass(slots=True)
class Sendings:
    """What became of the messages for one destination."""

    sent: list[Unsent] = field(default_factory=list)
    """Taken by the broker."""
    refused: list[tuple[Unsent, SendingRefused]] = field(default_factory=list)
    """Refused for good."""
    left: list[Unsent] = field(default_factory=list)
    """To be tried again."""
    failure: Exception | None = None
    """Why something is left; None where nothing is."""


async def send_all(outlet: Outlet, entries: Sequence[Unsent], memory: Memory) -> Sendings:
    """Send messages in their order. What one of them lacks stops none of the others, but those that must wait for it.

    Raises nothing: a programming error, too, leaves what is not sent, and is the failure.
    """
    ends = Sendings()
    waiting = list(entries)
    alone = False  # after a refusal: to find out whose it is
    try:
        while waiting:
            if memory.is_acknowledged(waiting[0]):
                ends.sent.append(waiting.pop(0))
                continue
            try:
                taken = await _request(outlet, waiting, memory, alone=alone)
            except SendingRefused as refusal:
                if refusal.is_of_destination:
                    while waiting:
                        waiting = _without_refused(outlet, waiting, refusal, memory, ends)
                elif not alone and len(waiting) > 1:
                    alone = True
                else:
                    alone = False
                    waiting = _without_refused(outlet, waiting, refusal, memory, ends)
                continue
            memory.acknowledged(taken)
            ends.sent += taken
            waiting = [entry for entry in waiting if entry not in taken]
    except TransientFailure as failure:
        ends.failure = failure
    except Exception as error:  # noqa: BLE001 - raised when the others are marked
        ends.failure = error
    ends.left += waiting
    return ends


async def _request(outlet: Outlet, waiting: Sequence[Unsent], memory: Memory, *, alone: bool) -> list[Unsent]:
    """One request, with the first and perhaps some of those that follow; what the broker has taken."""
    candidates: list[tuple[Unsent, Outgoing]] = []
    ids: set[str] = set()  # acknowledgements are matched by id, and handlers can choose the same id twice
    for entry in waiting[:1] if alone else waiting:
        if entry.message is None or memory.is_acknowledged(entry) or entry.message.message_id in ids:
            break
        ids.add(entry.message.message_id)
        candidates.append((entry, entry.message))
    if not candidates:
        raise SendingRefused(SendRefusal.UNSENDABLE, "The outbox document's `message` field cannot be decoded.")
    acknowledged = {each.message_id for each in await outlet.sender.send([message for _, message in candidates])}
    if not acknowledged:
        raise AssertionError(f"The sender to {outlet.destination.name} sent nothing and reported no error.")
    return [entry for entry, message in candidates if message.message_id in acknowledged]


def _without_refused(
    outlet: Outlet, waiting: Sequence[Unsent], refusal: SendingRefused, memory: Memory, ends: Sendings
) -> list[Unsent]:
    """Those that are still to be sent after the first was refused."""
    first, others = waiting[0], waiting[1:]
    behind = [entry for entry in others if entry.partition == first.partition]
    if not memory.is_final(first, refusal):
        ends.left += [first, *behind]
        ends.failure = refusal
    else:
        ends.refused.append((first, refusal))
        if outlet.destination.when_refused is WhenRefused.PARK:
            return list(others)
        # They stay unsent, and a sweep comes back to them.
    return [entry for entry in others if entry.partition != first.partition]
