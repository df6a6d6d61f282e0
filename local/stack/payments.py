"""The payment provider's part of the stack: how it is started, and a typed client of its control endpoints."""

from dataclasses import dataclass
from typing import Any, Literal, Self, TypedDict, Unpack

from .channel import Channel
from .launcher import PACKAGE, Launcher, module

ANNOUNCEMENT = r"payments ready http://\S+?:(\d+)"


class Fault(TypedDict, total=False):
    """What goes wrong with calls of a kind, how, and how often."""

    call: Literal["charge", "look_up"]
    """Only these calls."""
    order_id: str
    """Only charges for this order."""
    times: int | None
    """For so many calls, 1 if not given; then the fault is over. None: until `clear_faults`."""
    when: Literal["before", "after"]
    """Before or after it is charged."""
    status: int
    """Answer this HTTP status."""
    drop: bool
    """Cut the connection instead of answering."""
    delay_ms: int
    """Wait so long."""
    hold: bool
    """Keep the call until `release`."""


class Switches(TypedDict, total=False):
    """How the provider behaves."""

    honours_keys: bool
    """Whether it charges once for a key."""
    can_be_asked: bool
    """Whether it says what became of a key."""
    limit: str
    """What costs more is declined."""


@dataclass(frozen=True, slots=True)
class ChargeRecord:
    """A charge in the provider's books."""

    order_id: str
    """For what."""
    amount: str
    """How much, as text."""
    status: str
    """taken or declined."""
    key: str
    """The idempotency key that it was asked for under."""

    @classmethod
    def from_json(cls, entry: dict[str, Any]) -> Self:
        return cls(entry["orderId"], entry["amount"], entry["status"], entry["key"])


@dataclass(frozen=True, slots=True)
class Payments:
    """The running provider."""

    channel: Channel
    """Its address."""

    @property
    def url(self) -> str:
        """As an app setting carries it."""
        return self.channel.base

    async def books(self) -> list[ChargeRecord]:
        """All that was charged or declined, in order."""
        answer = await self.channel.call("GET", "/_local/books")
        return [ChargeRecord.from_json(entry) for entry in answer["charges"]]

    async def switch(self, **switches: Unpack[Switches]) -> None:
        """Behave otherwise."""
        await self.channel.call("POST", "/_local/switches", switches)

    async def fault(self, **fault: Unpack[Fault]) -> None:
        """Add a fault."""
        await self.channel.call("POST", "/_local/faults", fault)

    async def clear_faults(self) -> None:
        """Remove every fault."""
        await self.channel.call("DELETE", "/_local/faults")

    async def holds(self) -> list[dict[str, Any]]:
        """The calls held now."""
        answer = await self.channel.call("GET", "/_local/holds")
        return list(answer["holds"])

    async def release(self, n: int | None = None) -> None:
        """Let one held call go on, or all."""
        await self.channel.call("POST", "/_local/holds/release", {} if n is None else {"n": n})


async def start_payments(launcher: Launcher, port: int) -> Payments:
    """Start the provider. Raises PartFailed, ControlFailed."""
    command = module(f"{PACKAGE}.payments", "--port", str(port))
    (real_port,) = await launcher.launch("payments", command, ANNOUNCEMENT, (port,))
    channel = launcher.channel("payments", real_port)
    await channel.call("GET", "/_local/ready")
    return Payments(channel)
