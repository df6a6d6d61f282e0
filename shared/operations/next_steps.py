"""Defines the next step that is suggested to an operator, and the wording that several tasks share."""

from collections.abc import Sequence
from dataclasses import KW_ONLY, dataclass, replace

from .commands import Action, Command
from .risks import Risk, described, kinds_of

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
PROBABLY_FULL = (
    "The queue or topic is probably full. Dead letters count, including those of every subscription of a topic. "
    "Discard some first, because a resubmission sends its copy before it removes the dead letter."
)
_ONLY_CLEARS = "Resubmitting only clears the list."
_IRREVERSIBLE_ACTIONS = (Action.DISCARD_MESSAGE, Action.DISCARD_OUTBOX, Action.CLOSE, Action.UNBLOCK, Action.SKIP)


@dataclass(frozen=True, slots=True)
class Step:
    """A suggested next step for an operator. The command line and the console each render it.

    The first step must be harmless even if its advice is not read. A command that can double, lose or hide a message
    belongs in `otherwise`, after one that shows what the decision depends on.
    """

    advice: str
    """What to do or check first. It names no option or button, and is true of one item or of several."""
    command: Command
    otherwise: "Step | None" = None
    """The step to take instead, if only the operator can tell which of the two applies."""
    _: KW_ONLY
    caveat: str = ""
    """What must be read before this step and its alternatives, such as that a rename is under way."""
    facts: str = ""
    """What is true of this item only, such as its idempotency key."""
    preparation: Command | None = None
    """A command that changes nothing, and provides what the step needs."""
    takes_many: bool = False
    """Whether one command may take this step for several items."""
    for_all: Command | None = None
    """The command that takes this step for every item that needs it, without naming any."""
    present: str = ""
    """The item's present state, if the cause that is stored with it no longer applies."""
    only_clears: bool = False
    """Whether the step resubmits a message that needs no more work, so that no copy is sent."""
    is_irreversible: bool = False
    """Whether the step cannot be undone, although other uses of its command are harmless."""
    accepts: Sequence[Risk] = ()
    """The risks for which the command of the previous choice skips the item, and which this step accepts."""

    @property
    def action(self) -> Action:
        return self.command.action

    @property
    def arguments(self) -> tuple[str, ...]:
        """The command's words, only for showing."""
        return self.command.arguments

    @property
    def is_edit(self) -> bool:
        """Whether the step resubmits a message with changes."""
        return bool(self.command.edits)

    @property
    def cannot_be_undone(self) -> bool:
        return self.is_irreversible or self.action in _IRREVERSIBLE_ACTIONS

    @property
    def text(self) -> str:
        """The advice, with all that must be read before and after it."""
        sentences = [self.caveat, self.facts, self.advice]
        if self.only_clears:
            sentences.append(_ONLY_CLEARS)
        if self.cannot_be_undone:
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
    command = replace(step.command, accepted=(*step.command.accepted, *kinds_of(risks)))
    anyway = Step(
        advice, command, step.otherwise, takes_many=step.takes_many, is_irreversible=step.is_irreversible, accepts=risks
    )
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
