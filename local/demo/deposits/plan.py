"""The deposits that are sent. Each adds one cent, so a balance is the number of deposits that were applied to it."""

from collections.abc import Sequence
from dataclasses import dataclass
from random import Random

from ..parameters import Parameters

FAILING_OF_EACH_KIND = 12
"""The two kinds together outnumber the function's 16 slots. If they all waited there, the queue would stop."""
HEALTHY = 100
HEALTHY_ACCOUNTS = 25
BUSY = 160
BUSY_ACCOUNT = "busy"


@dataclass(frozen=True, slots=True)
class Deposit:
    id: str
    account: str


@dataclass(frozen=True, slots=True)
class Plan:
    unopened: Sequence[Deposit]
    """Their accounts do not exist yet, so the handler raises `TransientFailure`."""
    broken: Sequence[Deposit]
    """Their accounts lack a field, so the handler raises `KeyError`."""
    healthy: Sequence[Deposit]
    """These are queued behind the failing deposits."""
    copies: Sequence[Deposit]
    """These healthy deposits are sent a second time."""
    busy: Sequence[Deposit]
    """These all go to one account."""

    @property
    def failing(self) -> list[Deposit]:
        return [*self.unopened, *self.broken]

    @property
    def distinct(self) -> list[Deposit]:
        return [*self.failing, *self.healthy, *self.busy]


def draw(parameters: Parameters) -> Plan:
    """Return the same plan for the same seed and share of duplicates."""
    random = Random(parameters.seed)  # noqa: S311 - the seed must reproduce the run
    healthy = [Deposit(f"healthy-{n}", f"healthy-{n % HEALTHY_ACCOUNTS}") for n in range(HEALTHY)]
    return Plan(
        unopened=[Deposit(f"unopened-{n}", f"unopened-{n}") for n in range(FAILING_OF_EACH_KIND)],
        broken=[Deposit(f"broken-{n}", f"broken-{n}") for n in range(FAILING_OF_EACH_KIND)],
        healthy=healthy,
        copies=random.sample(healthy, round(parameters.duplicates * HEALTHY)),
        busy=[Deposit(f"busy-{n}", BUSY_ACCOUNT) for n in range(BUSY)],
    )
