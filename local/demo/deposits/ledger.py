"""Compares what the broker and the database report about the deposits with the plan."""

from collections import Counter
from dataclasses import dataclass, field

from ..report import Row
from ..stage import Balance
from ..summary import Counts
from .plan import Plan

REQUESTS_ALONE = 2
"""A deposit that shares nothing costs one read and one commit."""


@dataclass(slots=True)
class Evidence:
    """The measurements, filled in step by step. Those that a stalled run did not reach stay at zero."""

    applied_meanwhile: int = 0
    """The deposits that had been applied before the causes of the failures were removed."""
    waiting_meanwhile: int = 0
    """The messages that were still in the queue at that moment."""
    busy_requests: int = 0
    sent: int = 0
    completed: int = 0
    dead_lettered: int = 0
    cents: Counter[str] = field(default_factory=Counter)
    """The final balance of each account."""


def reckon(plan: Plan, found: Evidence) -> Balance:
    expected = Counter(deposit.account for deposit in plan.distinct)
    lost, doubled = (expected - found.cents).total(), (found.cents - expected).total()
    counts = Counts(found.sent, found.completed - found.cents.total(), found.dead_lettered, lost, doubled)
    requests = found.busy_requests / len(plan.busy)
    rows = [
        Row("messages sent", counts.sent, len(plan.distinct) + len(plan.copies)),
        Row("healthy deposits applied during the failures", found.applied_meanwhile, len(plan.healthy)),
        Row("failing deposits waiting meanwhile", found.waiting_meanwhile, len(plan.failing)),
        Row("store requests per message on the busy key", requests, None),
        Row("duplicates absorbed", counts.absorbed, len(plan.copies)),
        Row("dead-lettered", found.dead_lettered, 0),
        Row("lost", lost, 0),
        Row("doubled", doubled, 0),
    ]
    ledger = {
        "sent": counts.sent,
        "applied_during_failures": found.applied_meanwhile,
        "failing": found.waiting_meanwhile,
        "store_requests_per_message_on_busy_key": requests,
        "lost": lost,
        "doubled": doubled,
    }
    faults = []
    if requests >= REQUESTS_ALONE:
        faults.append(f"the busy key cost {requests:.2f} store requests per message, so sharing commits saved nothing")
    notes = [
        f"{found.applied_meanwhile} healthy deposits were applied while {found.waiting_meanwhile} failing ones waited.",
        f"{len(plan.busy)} deposits to one account cost {requests:.2f} store requests each, not {REQUESTS_ALONE}.",
    ]
    return Balance("read from the broker and the database", rows, {"deposits": ledger}, counts, faults, notes)
