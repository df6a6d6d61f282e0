"""Gives advice, and plans copies, for failed messages that a test describes. Only an in-memory store is behind them."""

from dataclasses import replace
from datetime import timedelta

from shared.app import Adapters, Runtime
from shared.idempotency import Delivery
from shared.operations.environment.services import Services
from shared.operations.environment.target import Target
from shared.operations.failed_messages.identification import ids_and_keys
from shared.operations.failed_messages.model import FailedMessage, OpenMessage
from shared.operations.failed_messages.remedies import next_step
from shared.operations.next_steps import IRREVERSIBLE
from shared.stores.memory import MemoryStore
from tests.support.clock import ManualClock

BEYOND_RETENTION = timedelta(days=500)
READ = "show --body"
SAVE = "show --save-body FILE"
DISCARD = "discard (irreversible)"


class Desk:
    """An app's services, and a source of its failed messages."""

    command = "dead-letters"

    def __init__(self, app):
        self.clock = ManualClock()
        self._messages = {}

        def store(container):
            return MemoryStore(partition_property=container.partition_key.lstrip("/"), clock=self.clock)

        runtime = Runtime(app, {}, Adapters(store=store, clock=self.clock))
        self.services = Services(runtime, Target("the test", {}), app)

    def fail(self, consumer, reason, body, *, age=timedelta(), fields=None, **summary):
        """Add a failed message. `fields` are those of its `Delivery`, and `summary` those of its `FailedMessage`."""
        since = self.clock.now() - age
        delivery = Delivery(source=consumer, message_id="m", body=body, enqueued_at=since)
        delivery = replace(delivery, **fields or {})
        aliases, keys = ids_and_keys(self.services.consumers.get(consumer), delivery)

        failed = FailedMessage(
            name=f"{consumer}:{len(self._messages) + 1}",
            consumer=consumer,
            source=consumer,
            reason=reason,
            description="No.",
            message_id=delivery.message_id,
            since=since,
            body_bytes=len(body),
            aliases=aliases,
            keys=keys,
        )
        self._messages[failed.name] = OpenMessage(failed=replace(failed, **summary), delivery=delivery, remove=None)
        return self._messages[failed.name]

    async def advise(self, message):
        return await next_step(self.services, self, message.failed)

    async def identified(self, messages, gaps=None):
        return messages

    async def open(self, messages, *, lock):
        yield [self._messages[message.name] for message in messages]


def outline(step):
    """Return the verb and the options of each choice, and whether it warns that it cannot be undone."""
    lines = []
    for choice in step.choices:
        _, *words = replace(choice.command, names=(), operand="").arguments
        line = " ".join(words).removesuffix(" --why REASON")
        lines.append(f"{line} (irreversible)" if IRREVERSIBLE in choice.text else line)
    return lines
