"""Describes a command that is suggested to an operator. Code decides from its fields, and never from its words.

`arguments` renders it for a terminal, and `console.steps.control_of` renders it for a page.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from enum import Enum, StrEnum

from .risks import RiskKind, accepting


class Action(Enum):
    """A subcommand. One without a section acts on failed messages, and takes its section from `Command.source`."""

    STATUS = "status", ""
    DOCTOR = "doctor", ""
    EXPLAIN = "explain", ""
    CHECK_TOPOLOGY = "topology", "--check"
    LIST_DOCUMENTS = "documents", "list"

    LIST_MESSAGES = "", "list"
    SHOW_MESSAGE = "", "show"
    RESUBMIT = "", "resubmit"
    DISCARD_MESSAGE = "", "discard"

    LIST_CALLS = "effects", "list"
    RESOLVE = "effects", "resolve"
    LIFT = "effects", "lift"
    CLOSE = "effects", "close"
    RELEASE = "effects", "release"

    LIST_SESSIONS = "sessions", "list"
    REPAIR = "sessions", "repair"
    UNBLOCK = "sessions", "unblock"

    LIST_OUTBOX = "outbox", "list"
    SHOW_OUTBOX = "outbox", "show"
    SEND = "outbox", "send"
    GIVE_UP = "outbox", "give-up"
    DISCARD_OUTBOX = "outbox", "discard"

    LIST_TIMERS = "timers", "list"
    RETRY = "timers", "retry"
    SKIP = "timers", "skip"

    def __init__(self, section: str, verb: str) -> None:
        self.section = section
        self.verb = verb

    @property
    def changes(self) -> bool:
        return self.verb not in ("", "--check", "list", "show")


class Placeholder(StrEnum):
    """Stands for a value that only the operator knows."""

    CONSUMER = "CONSUMER"
    TIME = "TIME"


class Part(Enum):
    """A part of a message to which the operator gives a new value."""

    BODY = "--body", "FILE"
    MESSAGE_ID = "--new-id", "ID"
    SUBJECT = "--subject", "SUBJECT"
    PARTITION_KEY = "--partition-key", "KEY"
    SESSION_ID = "--partition-key", "SESSION"


@dataclass(frozen=True, slots=True)
class NamedProperty:
    """An application property to which the operator gives a new value."""

    name: str


type Edits = tuple[Part | NamedProperty, ...]


@dataclass(frozen=True, slots=True)
class Filters:
    """Selects failed messages. An empty filter selects all."""

    consumer: str = ""
    reason: str = ""
    cause: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """By themselves, options are advice to repeat the present command with them."""

    filters: Filters = Filters()
    selects_all: bool = False
    shows_body: bool = False
    saves_body: bool = False

    beyond_retention: bool = False
    edits: Edits = ()
    to: str = ""
    """The consumer that has taken the place of the message's own."""

    is_done: bool | None = None
    """The outcome to record for a call. The operator supplies the result of one that is done."""
    corrects: bool = False

    without: str = ""
    """The first message of a session, which is given up."""

    time: str = ""
    until: str = ""
    partition: str = ""

    accepted: tuple[RiskKind, ...] = ()

    @property
    def arguments(self) -> tuple[str, ...]:
        """The words to show, without shell quoting. Words such as FILE, ID and REASON are placeholders."""
        return *self._filter_words(), *self._option_words(), *accepting(self.accepted)

    def _filter_words(self) -> Iterator[str]:
        yield from _option("--consumer", self.filters.consumer)
        yield from _option("--reason", self.filters.reason)
        yield from _option("--cause", self.filters.cause)

    def _option_words(self) -> Iterator[str]:
        yield from _option("--all", self.selects_all)
        yield from _option("--body", self.shows_body)
        yield from _option("--save-body", self.saves_body and "FILE")

        yield from _option("--beyond-retention", self.beyond_retention)
        for edit in self.edits:
            yield from edit.value if isinstance(edit, Part) else ("--property", f"{edit.name}=VALUE")
        yield from _option("--to", self.to)

        if self.is_done is not None:
            yield from ("--done", "RESULT") if self.is_done else ("--not-done",)
        yield from _option("--correct", self.corrects)

        yield from _option("--without", self.without)
        yield from _option("--time", self.time)
        yield from _option("--until", self.until)
        yield from _option("--partition", self.partition)


@dataclass(frozen=True, slots=True)
class Command(Options):
    action: Action
    names: tuple[str, ...] = ()
    """The items that it acts on."""
    source: str = ""
    """The section that lists the failed messages which it concerns: `dead-letters` or `parked`."""
    operand: str = ""
    """What follows the names: the call to resolve, or the time up to which keys are released."""
    always_ends_options: bool = False
    """Whether `--` precedes the names even if none of them looks like an option."""

    @property
    def section(self) -> str:
        return self.action.section or self.source

    @property
    def arguments(self) -> tuple[str, ...]:
        subcommand = filter(None, (self.section, self.action.verb))
        operands = (*self.names, self.operand) if self.operand else self.names

        if self.names:
            options = [*self._option_words(), *self._filter_words()]
        else:
            options = [*self._filter_words(), *self._option_words()]
        options += accepting(self.accepted)
        options += _option("--why", self.action.changes and "REASON")

        if self.always_ends_options or any(operand.startswith("-") for operand in operands):
            return *subcommand, *options, "--", *operands
        return *subcommand, *operands, *options


STATUS = Command(Action.STATUS)
DOCTOR = Command(Action.DOCTOR)
LIST_CALLS = Command(Action.LIST_CALLS)
LIST_SESSIONS = Command(Action.LIST_SESSIONS)
LIST_TIMERS = Command(Action.LIST_TIMERS)


def explaining(id: str) -> Command:
    return Command(Action.EXPLAIN, (id,), always_ends_options=True)


def listing_documents(container: str, partition: str | None = None) -> Command:
    return Command(Action.LIST_DOCUMENTS, (container,) if partition is None else (container, partition))


def saving_body(source: str, name: str) -> Command:
    return Command(Action.SHOW_MESSAGE, (name,), source, saves_body=True)


def freeing_key(source: str, function: str, key: str) -> Command:
    """Return the command after which a `once` function runs again for a key that is finished."""
    return Command(Action.RESOLVE, (key,), source, operand=function, is_done=False, corrects=True)


def _option(name: str, value: str | bool) -> tuple[str, ...]:
    if not value:
        return ()
    return (name,) if value is True else (name, str(value))
