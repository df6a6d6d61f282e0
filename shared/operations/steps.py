"""Defines the next step that is suggested to an operator, and the wording that several tasks share."""

from collections.abc import Sequence
from dataclasses import KW_ONLY, dataclass, field, replace

from .risks import Risk, accepting, described, kinds_of

WHY = ("--why", "REASON")
NO_LONGER_NEEDED = "If the message is no longer needed, discard it."
IRREVERSIBLE = "This cannot be undone."
OUT_OF_ORDER = (
    "Later messages of its session may have been processed. Check in the session's history that it can still be "
    "applied, and discard it if not."
)
OTHER_READERS = (
    "On a topic or hub, every other reader then repeats its work, unless it recognises the message. So send it there "
    "only if all of them do, with the same message id, and after any duplicate detection window."
)
"""Follows advice to have a message sent again."""
OTHERS_GET_IT = "On a topic or hub, the other readers then get it again too."
"""Follows advice to have a message sent in another form, which those readers may not recognise."""
CRASH_USES_DELIVERIES = (
    "A crash of the worker can also use up the deliveries of healthy messages, so check the host's log, and allow "
    "at least 100 deliveries."
)
OVER_QUOTA = "resource-limit-exceeded"
"""The AMQP condition with which Service Bus refuses a message for a full queue or topic."""
PROBABLY_FULL = (
    "The queue or topic is probably full. Dead letters count, including those of every subscription of a topic. "
    "Discard some first, because a resubmission sends its copy before it removes the dead letter."
)
_ONLY_CLEARS = "Resubmitting only clears the list."
_IRREVERSIBLE_COMMANDS = (
    ("dead-letters", "discard"),
    ("parked", "discard"),
    ("outbox", "discard"),
    ("effects", "close"),
    ("sessions", "unblock"),
    ("timers", "skip"),
)


@dataclass(frozen=True, slots=True)
class Step:
    """A suggested next step for an operator. The command line and the console each render it.

    The first step must be harmless even if its advice is not read. A command that can double, lose or hide a message
    belongs in `otherwise`, after one that shows what the decision depends on.

    A field with `repr=False` is left out of `--json`.
    """

    advice: str
    """What to do or check first. It names no option or button, and is true of one item or of several."""
    arguments: tuple[str, ...]
    """The command's arguments, without shell quoting. Words such as FILE, ID and REASON are placeholders.

    If the command acts on an item, the third argument is the item's name.
    """
    otherwise: "Step | None" = None
    """The step to take instead, if only the operator can tell which of the two applies."""
    _: KW_ONLY
    caveat: str = ""
    """What must be read before this step and its alternatives, such as that a rename is under way."""
    facts: str = ""
    """What is true of this item only, such as its idempotency key."""
    preparation: tuple[str, ...] = ()
    """The arguments of a command that changes nothing, and provides what the step needs."""
    takes_many: bool = False
    """Whether one command may take this step for several items."""
    for_all: tuple[str, ...] = ()
    """The arguments that take this step for every item that needs it, without naming any."""
    present: str = ""
    """The item's present state, if the cause that is stored with it no longer applies."""
    is_edit: bool = field(default=False, repr=False)
    """Whether the step resubmits a message with changes."""
    only_clears: bool = field(default=False, repr=False)
    """Whether the step resubmits a message that needs no more work, so that no copy is sent."""
    is_irreversible: bool = field(default=False, repr=False)
    """Whether the step cannot be undone, although other uses of its command are harmless."""
    accepts: Sequence[Risk] = field(default=(), repr=False)
    """The risks for which the command of the previous choice skips the item, and which this step accepts."""

    @property
    def text(self) -> str:
        """The advice, with all that must be read before and after it."""
        sentences = [self.caveat, self.facts, self.advice]
        if self.only_clears:
            sentences.append(_ONLY_CLEARS)
        if self.is_irreversible or self.arguments[:2] in _IRREVERSIBLE_COMMANDS:
            sentences.append(IRREVERSIBLE)
        return " ".join(filter(None, sentences))

    @property
    def choices(self) -> list["Step"]:
        """This step, and then each of its alternatives."""
        return [self, *(self.otherwise.choices if self.otherwise else ())]

    def or_else(self, last: "Step") -> "Step":
        """Add an alternative after all others."""
        return replace(self, otherwise=self.otherwise.or_else(last) if self.otherwise else last)


def or_accepting(step: Step, risks: Sequence[Risk]) -> Step:
    """Offer the step's command with the options that accept `risks` as its first alternative."""
    if not risks:
        return step
    advice = f"That command skips what has this risk: {described(risks)} Accept it only if it does no harm here."
    arguments = (*step.arguments[: -len(WHY)], *accepting(kinds_of(risks)), *WHY)
    anyway = type(step)(advice, arguments, step.otherwise, takes_many=step.takes_many, accepts=risks)
    return replace(step, otherwise=anyway)


def without_accepting(step: Step) -> tuple[Step, Sequence[Risk]]:
    """Undo `or_accepting`, and return the risks too."""
    anyway = step.otherwise
    if anyway and anyway.accepts:
        return replace(step, otherwise=anyway.otherwise), anyway.accepts
    return step, ()


def unless_only_here(trying_again: Step, otherwise: Step) -> Step:
    """Advise on a message that the app's code fails on in this command. `otherwise` blames the message."""
    advice = (
        "The app's code cannot read the message on this machine. Commands run functions such as parse= too, so they "
        "need the deployed code, its app settings, and access to the services that it calls. Provide those, and try "
        "again."
    )
    conditional = replace(otherwise, advice=f"Only if the deployed app cannot read it either: {otherwise.advice}")
    return replace(trying_again, advice=advice, otherwise=conditional)


def explaining(id: str) -> tuple[str, ...]:
    """Return the arguments that show a history. The id is the third, as the name is in the step for any other item."""
    return "explain", "--", id


def saving_body(command: str, name: str) -> tuple[str, ...]:
    """Return the arguments that write a failed message's body to a file."""
    return command, "show", name, "--save-body", "FILE"
