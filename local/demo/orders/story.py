"""Sends the planned messages while workers die and clocks run ahead, and waits until nothing is left to do."""

from collections.abc import Sequence
from dataclasses import asdict
from functools import partial
from typing import Self

from ..crash import Trap, hold_commit
from ..parameters import Parameters
from ..producers import body
from ..stage import Balance, Stage
from ..summary import Counts
from .entities import Order
from .evidence import gather_evidence
from .ledger import reckon, rows
from .plan import CONTAINERS, QUEUES, Message, Plan, draw, outlook


class OrderStory:
    """Orders and customers: told, and proved."""

    name = "Orders (Service Bus queues)"

    def __init__(self, plan: Plan) -> None:
        self._plan = plan
        self.kills = plan.crashes
        self.messages = sum(1 for _ in plan.messages())

    @classmethod
    def drawn(cls, parameters: Parameters) -> Self:
        """A story of this size."""
        size = asdict(parameters)
        del size["events"]
        return cls(draw(**size))

    @property
    def outlook(self) -> str:
        """As `Story.outlook`."""
        return outlook(self._plan)

    async def tell(self, stage: Stage) -> None:
        """As `Story.tell`."""
        for wave in self._plan.waves:
            send = partial(_send, stage, wave.messages)
            if wave.crash is None:
                await stage.bus.recovered.wait()
                await send()
            else:
                moment, target = wave.crash.moment, wave.messages[wave.crash.at]
                container = CONTAINERS[QUEUES.index(target.queue)]
                spring = partial(hold_commit, stage.stack.cosmos, moment, send, container, target.partition)
                await stage.kills.join(Trap(f"{self.name}: {moment} a commit", spring))
        await stage.bus.until_empty(*QUEUES)
        stage.orders_placed.set()
        await stage.bus.pass_detection_window()
        if self._plan.late:
            stage.progress.say("Sending copies after the broker's duplicate detection window has passed.")
            await _send(stage, self._plan.late)

    async def balance(self, stage: Stage) -> Balance:
        """As `Story.balance`."""
        evidence = await gather_evidence(stage, self._plan.effects.total())
        ledger = reckon(self._plan, evidence)
        absorbed = ledger.dropped_by_broker + ledger.duplicates
        counts = Counts(ledger.sent, absorbed, sum(ledger.dead_lettered.values()), ledger.lost, ledger.doubled)
        return Balance("read from the broker and the database", rows(self._plan, ledger), asdict(ledger), counts)


async def place(stage: Stage, *orders: Order) -> None:
    """Send orders on behalf of another scenario."""
    for order in orders:
        await stage.bus.send(QUEUES[0], order.message_id, body(order.as_json()))


async def _send(stage: Stage, messages: Sequence[Message]) -> None:
    for message in messages:
        await stage.bus.send(message.queue, message.message_id, message.body)
