"""Reports what the repair of each session did."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace

from ....app import Service
from ....idempotency.ordering.backlog import Address, length_of
from ...environment.services import Services
from ...next_steps import Step
from ...risks import RiskKind
from . import advice, blocked
from .model import BlockedSession
from .names import name_of


@dataclass(frozen=True, slots=True)
class Repaired:
    """What the repair of one session did or, in a dry run, would do."""

    name: str
    resubmitted: int
    waiting: int = 0
    """The number of messages that the session still waits for."""
    problem: str = ""
    """Why the session is still blocked. Empty if it is open."""
    next_step: Step | None = None
    risks: Sequence[RiskKind] = ()
    """The kinds of risk at which the repair has stopped."""
    given_up: str | None = field(default=None, repr=False)
    """The id of the message that the operator has given up."""
    was_open: bool = field(default=False, repr=False)
    """Whether the session was open before the command, as after an interrupted repair."""

    def summary(self, *, dry_run: bool) -> str:
        sent = f"{self.resubmitted:,} {'would be resubmitted' if dry_run else 'resubmitted'}."
        if self.given_up is not None:
            sent = f"{self.given_up} {'would be' if dry_run else 'is'} given up. {sent}"

        if self.problem:
            verb = "would still wait" if dry_run else "still waits"
            return f"{sent} The session {verb} for {self.waiting:,}. {self.problem}"
        if self.was_open:
            return "The session is already open."
        state = "would open, unless a message is rejected again" if dry_run else "is open"
        return f"{sent} The session {state}."


class Results:
    """Reports each session's result. A session whose own list is empty is open only if its partition's is too."""

    def __init__(
        self, services: Services, repaired: Sequence[BlockedSession], report: Callable[[Repaired], None]
    ) -> None:
        self._services = services
        self._report = report
        self._held: dict[Address, list[Repaired]] = {session.address: [] for session in repaired}
        """For each list that this command repairs, the results of the sessions that wait for it."""

    async def add(self, address: Address, result: Repaired) -> None:
        partition = address.of_partition
        if address == partition:
            for held in self._held.pop(partition, ()):
                self._report(_behind_partition(held, partition, result.waiting if result.problem else 0))
            self._report(result)
        elif result.problem:
            self._report(result)
        elif partition in self._held:
            self._held[partition].append(result)
        else:
            async with self._services.calling(Service.COSMOS):
                awaited = await blocked.current_list(self._services, partition)
            self._report(_behind_partition(result, partition, length_of(awaited)))


def _behind_partition(result: Repaired, partition: Address, waiting: int) -> Repaired:
    if not waiting:
        return result
    step = result.next_step or advice.repairing(name_of(partition), "Repair the partition.")
    return replace(result, waiting=waiting, problem="Those block its whole partition.", next_step=step)
