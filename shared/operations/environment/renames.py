"""Finds the queues and subscriptions that consumers have left by a rename, and that may still hold their messages.

No command can tell whether the rename is deployed. It counts as under way until the old entry leaves topology.json.
"""

from dataclasses import dataclass

from ...app.declarations.declarations import Trigger, default_name
from .services import Services


@dataclass(frozen=True, slots=True)
class Rename:
    consumer: str
    old: str
    """A queue, or `topic/subscription`."""
    new: str

    @property
    def caveat(self) -> str:
        return (
            f"If the rename of {self.old} to {self.new} is not deployed yet, repair with the deployed version checked "
            f"out. This code sends its copies to {self.new}, where they would wait."
        )


def rename_of(services: Services, consumer: str) -> Rename | None:
    """Return the consumer's rename if it is under way."""
    declaration = services.runtime.declarations.consumers.get(consumer)
    if declaration is None or declaration.trigger not in (Trigger.QUEUE, Trigger.SUBSCRIPTION):
        return None

    source, group = declaration.key_entity
    topic = services.topology.topics.get(source)
    is_listed = bool(topic and group in topic.subscriptions) if group else source in services.topology.queues
    rename = Rename(consumer, default_name(source, group), default_name(declaration.source, declaration.group))
    return rename if is_listed and rename.old != rename.new else None


def caveat_for(services: Services, consumer: str | None) -> str:
    """Return what to say first about a message that may be in the consumer's old queue or subscription."""
    rename = rename_of(services, consumer) if consumer else None
    return rename.caveat if rename else ""
