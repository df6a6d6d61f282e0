"""Suggests what an operator should do about a blocked session. `unblock` comes last: it lets the producer overtake."""

import json
from collections.abc import Sequence
from dataclasses import replace

from ....idempotency import Delivery, Reason
from ....idempotency.ordering.backlog import Address
from ....idempotency.ordering.early_versions import EARLY_VERSION, waits_for
from ....idempotency.ordering.missing import Entry, exact_label_of, label_of, naming, traits_of
from ...commands import LIST_SESSIONS, Action, Command, Filters, Part, explaining, saving_body
from ...failed_messages.causes import WITH_EXCEPTION
from ...failed_messages.model import FailedMessage
from ...failed_messages.remedies.content import LEAVES_VERSION_MISSING
from ...next_steps import OTHERS_GET_IT, Step, or_accepting, unless_only_here, without_accepting
from ...risks import Risk, RiskKind
from .model import BlockedSession

AFTER_UNBLOCKING = "The session continues, and new messages overtake its failed ones, which stay dead-lettered."
_ONLY_BLOCKED = "The first message was only blocked, so it needs no change."
_PASSES_OVER = "With this code deployed, the repair passes over it and resubmits the messages behind it."
_UNLESS_CORRECTED = (
    "First look for a correction from the producer, as described below. If there is one, this step would apply both "
    "it and the original."
)
_AFTER_MISSING_VERSION = (
    "It waited for an earlier version. The repair sends that one first if it is a dead letter whose version can be "
    "read. If it is a Malformed dead letter, follow the advice for that one first. If it has never arrived or was "
    f"removed, have it sent before you repair, even with a body that changes nothing. {OTHERS_GET_IT}"
)
_CORRECTING = "Change the code to accept it, and repair again. Or correct its body."
_JUST_RESUBMITTED = "If it was just resubmitted, check that the app is running, and wait."


def repairing(session: str, advice: str) -> Step:
    return Step(advice, Command(Action.REPAIR, (session,)), takes_many=True)


def behind(session: str, first: Entry, letter: FailedMessage) -> Step:
    """Return the step for a dead letter that the session waits for, but that is not the first in its list."""
    if any(waits_for(first, version) for _, version, _ in letter.strict_versions):
        return repairing(
            session, f"{label_of(first)} waits for this version. Repair the session, which sends it first."
        )
    return repairing(session, f"Its session waits for {label_of(first)} first. Repair the session.")


def stalled(session: str, *, has_versions: bool) -> Step:
    advice = (
        "Check that the app is running, and that it is not retrying the first message. If the producer keeps sending, "
        "pause it."
    )
    if has_versions:
        advice += (
            " A version whose predecessor is missing is retried for up to an hour by default. Repair again only after "
            "that, because each further copy can wait as long."
        )
    return repairing(session, advice)


def other_code_runs(session: str) -> Step:
    advice = (
        "An instance probably runs an older library. Wait until the deployment has finished. After a rollback, deploy "
        "this version of the library again."
    )
    unblocking = Step(
        "If you have changed identity=, the app no longer recognises the awaited messages. Then unblock, and resubmit "
        "them one by one. New messages overtake them.",
        Command(Action.UNBLOCK, (session,)),
    )
    return replace(repairing(session, advice), otherwise=unblocking)


def giving_up(session: str, first: Entry, *, may_be_strict: bool) -> Step:
    unblocking = Step(
        "If they were sent in the wrong order, unblock, and resubmit them one by one. New messages then overtake them.",
        Command(Action.UNBLOCK, (session,)),
    )
    accepted = (RiskKind.MISSING_VERSION,) if may_be_strict else ()
    command = Command(Action.REPAIR, (session,), without=exact_label_of(first), accepted=accepted)
    advice = "To continue without the first message, give it up."
    if may_be_strict:
        advice += f" {LEAVES_VERSION_MISSING}"
    return Step(advice, command, unblocking, is_irreversible=True)


def despite(session: str, first: Entry, letter: FailedMessage, risks: Sequence[Risk]) -> Step:
    """Return the step for a repair that has stopped at a risk."""
    reading = Step(
        "Decide whether the risk does harm here.",
        Command(Action.SHOW_MESSAGE, (letter.name,), "dead-letters"),
        or_accepting(repairing(session, ""), risks).otherwise,
    )
    return reading.or_else(giving_up(session, first, may_be_strict=letter.may_be_strict))


def going_on(session: str) -> Step:
    advice = "The consumer no longer blocks its sessions. Unblock this one, and then resubmit its messages."
    return Step(advice, Command(Action.UNBLOCK, (session,)))


def before_replay(sessions: Sequence[str]) -> str:
    return f"First correct or remove the rejected entries of {', '.join(sessions)}."


def after_replay(sessions: Sequence[str]) -> Step:
    """Return the step for sessions that wait for entries of a replayed file, which have no dead letters."""
    removing = Step(
        "To give up an entry instead, remove it from the file, and give it up as the list shows. Then replay again, "
        "and repair.",
        LIST_SESSIONS,
    )
    advice = "Correct the rejected entries without changing their ids, and replay again. Only then repair."
    return Step(advice, Command(Action.REPAIR, tuple(sessions)), removing)


def keeping_place(unnamed: Delivery) -> str:
    """Return the advice on a replayed entry that its session knows only by its body, which a correction changes."""
    properties = json.dumps(naming("", unnamed))
    return f"To keep its place in its session, give the corrected entry the properties {properties}."


def correcting(session: str, first: Entry, letter: FailedMessage) -> Step:
    """Return the step for a dead letter that would now fail for another cause than the one that it records."""
    return _replacing_body(_CORRECTING, letter, giving_up(session, first, may_be_strict=letter.may_be_strict))


def for_missing_version(session: str, letter: FailedMessage, step: Step, *, needs_edit: bool) -> Step:
    """Return the step for a dead letter that an entry waits for, and that stops the repair. `step` is its own."""
    if not only_resubmits(step, letter):
        return step
    return _replacing_body(_CORRECTING, letter) if needs_edit else repairing(session, step.advice)


def _replacing_body(advice: str, letter: FailedMessage, otherwise: Step | None = None) -> Step:
    return Step(
        advice, _resubmitting(letter, Part.BODY), otherwise, preparation=saving_body("dead-letters", letter.name)
    )


def unreadable(session: str, first: Entry, letter: FailedMessage) -> Step:
    """Return the step for a dead letter that the deployed app may be able to read, although this command cannot."""
    return unless_only_here(repairing(session, ""), correcting(session, first, letter))


def in_unread_entity(session: str, letter: FailedMessage, if_not_found: Step) -> Step:
    """Return the step for a dead letter that a second rename has left behind.

    `renamed_from=` names only the first queue, so this code would give a message of the second one another key.
    """
    repair = repairing(
        session,
        "If this consumer used to read that queue or subscription, deploy and check out the version of your app that "
        "read it. Then repair the session.",
    )
    conditional = replace(if_not_found, advice=f"Only if that dead letter is another app's: {if_not_found.advice}")
    advice = "A dead letter with the awaited id is in a queue or subscription that this code does not read."
    return Step(
        advice, Command(Action.SHOW_MESSAGE, (letter.name,), "dead-letters"), replace(repair, otherwise=conditional)
    )


def removing_event(batch: FailedMessage) -> Step:
    """Return the step for the dead letter of a batch, after one of its events was given up."""
    advice = "Once the event is given up, remove it from its batch, and resubmit the other events."
    return _replacing_body(advice, batch)


def without_letter(session: str, address: Address, first: Entry, *, may_be_strict: bool) -> Step:
    """Return the step for a session whose first message has no dead letter."""
    advice = (
        f"{_JUST_RESUBMITTED} If it is an entry of a replayed file, replay that again. Otherwise have it sent again "
        f"with the same id, once any duplicate detection window has passed. {OTHERS_GET_IT}"
    )
    if first["reason"] == Reason.FINGERPRINT_MISMATCH:  # Sending it again with the same id would be rejected again.
        advice = f"{_JUST_RESUBMITTED} If you discarded it as a copy, no message is missing, so give it up."
    absent = "The awaited message was not found in the dead-letter queue."
    give_up = giving_up(session, first, may_be_strict=may_be_strict)
    return Step(f"{absent} {advice}", explaining(address.session_id or address.partition), give_up)


def with_letter(session: str, first: Entry, letter: FailedMessage, step: Step) -> Step:
    """Return the step for a session. `step` is the one for `letter`, the dead letter of its first message."""
    step, risks = without_accepting(step)
    return or_accepting(_for_session(session, first, letter, step), risks)


def _for_session(session: str, first: Entry, letter: FailedMessage, step: Step) -> Step:
    give_up = giving_up(session, first, may_be_strict=letter.may_be_strict)
    if any(choice.action is Action.DISCARD_MESSAGE for choice in step.choices):
        step = _without_discard(step, give_up)
    elif any(choice.is_edit or choice.is_irreversible for choice in step.choices):  # Such a copy may be wrong too.
        step = step.or_else(give_up)

    if not only_resubmits(step, letter):
        return step
    if letter.reason == Reason.BLOCKED:
        return repairing(session, _ONLY_BLOCKED)
    if EARLY_VERSION in first and letter.reason == Reason.FAILED:  # An older instance leaves the field in place.
        advice = f"Only if its own version is wrong, give it up. {LEAVES_VERSION_MISSING}"
        if_wrong = replace(give_up, advice=advice, otherwise=None)
        return replace(repairing(session, _AFTER_MISSING_VERSION), otherwise=if_wrong)

    advice = f"{step.advice} {_PASSES_OVER}" if step.only_clears else step.advice
    otherwise = step.otherwise
    if letter.reason == Reason.REFUSED and letter.was_resubmitted:
        advice = f"The handler refused it after it was resubmitted. {advice}"
    if letter.reason == Reason.REFUSED:  # The refusal may be correct.
        otherwise = otherwise or _without_its_change(letter, give_up)
    if letter.reason in WITH_EXCEPTION:  # The handler may never be able to process it.
        otherwise = otherwise or give_up
    return replace(repairing(session, advice), otherwise=otherwise, present=step.present)


def _without_its_change(letter: FailedMessage, give_up: Step) -> Step:
    """Return the step for a message that the handler is right to refuse."""
    if not letter.strict_versions:
        return give_up
    advice = (
        "If the refusal is right, later versions still wait for this one. Resubmit it with a body that keeps the "
        "version, and that the handler accepts."
    )
    return _replacing_body(advice, letter, give_up)


def _without_discard(step: Step, give_up: Step) -> Step:
    """Give the message up wherever `step` would discard it, because a discard leaves its session blocked."""
    if step.action is Action.DISCARD_MESSAGE:
        advice = f"{step.advice} Giving it up discards it, and lets its session continue."
        return replace(step, advice=advice, command=give_up.command, is_irreversible=True)
    return replace(step, otherwise=step.otherwise and _without_discard(step.otherwise, give_up))


def only_resubmits(step: Step, letter: FailedMessage) -> bool:
    """Whether a dead letter's own step is one that a repair takes too."""
    return step.command == _resubmitting(letter)


def _resubmitting(letter: FailedMessage, *edits: Part) -> Command:
    command = Command(Action.RESUBMIT, (letter.name,), "dead-letters", edits=edits)
    return replace(command, to=letter.successor, filters=Filters(letter.consumer)) if letter.successor else command


def with_correction(session: BlockedSession, first: Entry, letter: FailedMessage, step: Step) -> Step:
    """Add to a session's step what to do if the producer's correction of `letter` was taken for a later message.

    Repairing `letter` in another way would apply both, and giving it up would apply the correction out of order.
    """
    with_its_id = sum(entry["messageId"] == first["messageId"] for entry in session.entries)
    is_shared = traits_of(first) and with_its_id > 1
    if not is_shared or letter.reason not in (Reason.MALFORMED, Reason.REFUSED):
        return step

    resubmitting = Step(
        "If there is one, resubmit the first message with that dead letter's body, and its type if that differs. "
        "The copy takes the first place, and the correction ends as a duplicate. Then repair the session, which also "
        "removes the correction's dead letter.",
        _resubmitting(letter, Part.BODY),
        step.otherwise,
        preparation=saving_body("dead-letters", "CORRECTION"),
    )
    looking = Step(
        "Look for a correction among the later messages. One with the same id, but a new identity in its body, waits "
        "like any of them.",
        explaining(session.address.session_id or session.partition),
        resubmitting,
    )
    return replace(step, advice=f"{_UNLESS_CORRECTED} {step.advice}", otherwise=looking)
