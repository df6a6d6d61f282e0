"""Draws the handlers of one source, the messages for them, and their faults."""

from collections import Counter
from dataclasses import dataclass, replace

TRIGGERS = ["hub", "hub", "queue", "sessions"]
FAULTS = ["once", "once", "refused", "KeyError", "RuntimeError", "transient", "call", "call", "hang", "crash", "crash"]
ENTITIES = [("acme", "o1"), ("acme", "o1"), ("acme", "o2"), ("zenith", "o1")]
"""Tenants and orders. A tenant is a partition, and each of its orders is an entity with a session of its own."""


@dataclass(frozen=True)
class Handler:
    type: str
    is_def: bool = False
    versions: str | None = None
    has_effect: bool = False
    has_meaning: bool = False
    has_identity: bool = False
    has_dependency: bool = False


@dataclass(frozen=True)
class Message:
    handler: Handler
    change: int
    """The number of the change that raised the message. Twins share it, and with it their whole body."""
    entity: tuple[str, str]
    version: int
    reuses_id_of: "Message | None" = None

    def __repr__(self):
        return f"{self.name}({'/'.join(self.entity)} v{self.version})"

    @property
    def name(self):
        return f"{self.handler.type}{self.change}"


@dataclass(frozen=True)
class Scenario:
    trigger: str
    handlers: list[Handler]
    batches: list[list[Message]]
    """Each batch is sent when the one before it has been settled."""
    faults: dict[str, str]
    """By the message's name. Only the fault "once" ever ends."""
    blocks_sessions: bool = True
    crash_ends_host: bool = False
    """Whether the host ends with its worker, so that the delivery count of a session's message does not rise."""

    @property
    def messages(self):
        """Every message once, in the order in which they were first sent."""
        return list(dict.fromkeys(message for batch in self.batches for message in batch))


def draw(choices):
    return _Drawing(choices).scenario()


def _equally_strict(handlers):
    """Give the first kind of versions to all handlers that have any, because the app refuses a mixture."""
    kind = next((handler.versions for handler in handlers if handler.versions), None)
    return [replace(handler, versions=handler.versions and kind) for handler in handlers]


class _Drawing:
    def __init__(self, choices):
        self._choices = choices
        self._changes = 0
        self._versions = Counter()

    def scenario(self):
        trigger = self._one_of(TRIGGERS)
        handlers = _equally_strict([self._handler(type) for type in self._one_of(["AB", "ABC"])])
        first, chosen = self._first_batch(handlers)
        faults = self._faults(first, chosen)
        later = self._later_batch(handlers, chosen[0], faults)
        batches = [first, later] if later else [first]
        return Scenario(
            trigger, handlers, batches, faults, blocks_sessions=self._either(), crash_ends_host=self._either()
        )

    def _one_of(self, options):
        return options[self._choices.pick(len(options))]

    def _either(self):
        return self._one_of([False, True])

    def _handler(self, type):
        return Handler(
            type,
            is_def=self._one_of([False, False, True]),
            versions=self._one_of([None, None, "plain", "strict", "strict"]),
            has_effect=self._one_of([False, False, True]),
            has_meaning=self._either(),
            has_identity=self._either(),
            has_dependency=self._either(),
        )

    def _change(self, handlers, entity):
        """Return the messages that one change to an entity raises, one for each of `handlers`."""
        self._changes += 1
        self._versions[entity] += any(handler.versions for handler in handlers)
        return [Message(handler, self._changes, entity, self._versions[entity]) for handler in handlers]

    def _first_batch(self, handlers):
        """Return the batch, and the messages of the one change that may raise twins or be sent twice."""
        count = self._one_of(range(2, 7))
        position = self._one_of(range(count))
        changes = []
        for index in range(count):
            handler = self._one_of(handlers)
            # The manual tells producers to give each message its own version, so only one of two twins has versions.
            others = [other for other in handlers if other != handler and not (other.versions and handler.versions)]
            twins = [self._one_of(others)] if index == position and others and self._either() else []
            changes.append(self._change([handler, *twins], self._one_of(ENTITIES)))

        chosen = changes[position]
        if self._one_of([False, False, False, True]):
            changes.insert(position + 1, chosen)
        return [message for change in changes for message in change], chosen

    def _faults(self, batch, chosen):
        one, another = self._one_of(batch), self._one_of(batch)
        faults = {}
        for message in self._one_of([[], [one], [one, another], [self._one_of(chosen), one], chosen, chosen]):
            fault = self._one_of(FAULTS)
            # Failing calls in two messages are a provider's outage, for which the manual gives a hub no limit.
            can_fail_call = message.handler.has_effect and "call" not in faults.values()
            faults[message.name] = "transient" if fault == "call" and not can_fail_call else fault
        return faults

    def _later_batch(self, handlers, original, faults):
        """Return nothing, a copy of `original` behind a new message, or another type's message with its id."""
        kind = self._one_of([None, "copy", "reused id"])
        if kind == "copy":
            return [*self._change([self._one_of(handlers)], self._one_of(ENTITIES)), original]

        by_id = [handler for handler in handlers if not handler.has_identity]
        others = [handler for handler in by_id if handler != original.handler]
        if kind and others and original.handler in by_id and original.name not in faults:
            [message] = self._change([self._one_of(others)], original.entity)
            return [replace(message, reuses_id_of=original)]
        return []
