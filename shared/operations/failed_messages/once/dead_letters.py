"""Advises on a message of a `once` function that was dead-lettered or poisoned, from the state of its key."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from ...commands import Action, Command, Options, saving_body
from ...environment.services import Services
from ...environment.sources import Source
from ...errors import InvalidRequest, ServiceUnavailable
from ...next_steps import CRASH_USES_DELIVERIES, IRREVERSIBLE, NO_LONGER_NEEDED, OTHER_READERS, Step
from ..causes import CONVERTS_BODY, advice_for_producer
from ..copies.age import doubt_about_failed
from ..copies.prediction import Advice, Prediction
from ..model import FailedMessage
from . import keys as once_keys
from .keys import KeyState
from .outputs import freeing, repeats_outputs

_SUBSCRIPTION = "It cannot be resubmitted, because a copy would reach every subscription of the topic."
_SEND_AGAIN = (
    "Only a message may do its work, because a later copy would repeat what is done in any other way. "
    f"If it is still needed, have it sent again. {OTHER_READERS}"
)
_INSTEAD_OF_COPY: Mapping[KeyState, str] = {
    KeyState.CLAIMED: f"If that call has crashed, in_doubt= decides about the next copy. {_SEND_AGAIN}",
    KeyState.STOPPED: "Resolve the key, and repair the message that was parked for it.",
    KeyState.FINISHED: "Do not repeat its work, but check that its outputs were written.",
    KeyState.UNREADABLE: _SEND_AGAIN,
}
"""What to do for a message whose key has been used, if no copy can be sent under that key."""
_ADVICE = {
    "MaxDeliveryCountExceeded": (
        "If the function or an output binding failed on every delivery, fix the cause, which is in the app's log. "
        f"{CRASH_USES_DELIVERIES}"
    ),
    "TTLExpiredException": "Check that the app is running.",
}


@dataclass(slots=True)
class KeyStates:
    """Reads the states of a function's keys for advice, which must not fail a command if the store is unavailable."""

    services: Services
    owner: str
    _has_failed: bool = False

    async def of(self, message: FailedMessage) -> KeyState:
        if self._has_failed:  # Each further message would wait for its own timeout.
            return KeyState.UNREADABLE
        try:
            return await once_keys.state_of(self.services, self.owner, message.key)
        except (InvalidRequest, ServiceUnavailable):
            self._has_failed = True
            return KeyState.UNREADABLE


def refusal_of_other_key(state: KeyState, *, is_edited: bool) -> Prediction:
    """Refuse a copy with another key, because the original's key is finished, stopped or claimed."""
    advice = "Resubmit it without changing its key." if is_edited else f"{_INSTEAD_OF_COPY[state]} Then discard it."
    return Prediction(Advice.SKIP, f"{state.value}, and a copy would run again under another key. {advice}")


def for_subscription(state: KeyState) -> str:
    if state is KeyState.FREE:
        return f"{_SUBSCRIPTION} {_SEND_AGAIN}"
    return f"{_SUBSCRIPTION} {state.value}. {_INSTEAD_OF_COPY[state]}"


def refusal_if_expired(services: Services, function: str, message: FailedMessage) -> Prediction | None:
    if not doubt_about_failed(once_keys.lifetime_of_keys(services, function), message):
        return None
    why = "Older than the retention of its key, so it could run twice. If it has not run, resubmit it beyond retention."
    return Prediction(Advice.SKIP, why, remedy=Options(beyond_retention=True))


async def next_steps(services: Services, source: Source, messages: Sequence[FailedMessage]) -> list[Step]:
    states = KeyStates(services, source.owner)
    if not source.group:
        return [await step_for_queue(services, source, message, _advice_for(message), states) for message in messages]

    return [_step_for_subscription(message, await states.of(message)) for message in messages]


def _step_for_subscription(message: FailedMessage, state: KeyState) -> Step:
    advice = for_subscription(state)
    if message.unbound_body:
        advice = f"{advice_for_producer(message.unbound_body)} {advice}"
    return Step(advice, saving_body("dead-letters", message.name), discarding(message))


def discarding(message: FailedMessage) -> Step:
    return Step(NO_LONGER_NEEDED, Command(Action.DISCARD_MESSAGE, (message.name,), "dead-letters"))


def _advice_for(message: FailedMessage) -> str:
    if message.unbound_body:
        return f"{advice_for_producer(message.unbound_body)} {CONVERTS_BODY}"
    return _ADVICE.get(message.reason, "Remove the cause that the description names.")


async def step_for_queue(
    services: Services, source: Source, message: FailedMessage, advice: str, states: KeyStates
) -> Step:
    """Return the step that sends a message back to its queue. `advice` says what to do before that."""
    resubmit = Command(Action.RESUBMIT, (message.name,), "dead-letters")
    step = Step(advice, resubmit, discarding(message), takes_many=True)
    if expired := refusal_if_expired(services, source.owner, message):
        beyond = replace(resubmit, beyond_retention=True)
        anyway = Step(f"{advice} {expired.why} {IRREVERSIBLE}", beyond, discarding(message))
        reading = replace(resubmit, action=Action.SHOW_MESSAGE, shows_body=True)
        step = Step("Find out whether its work was done.", reading, anyway)

    if not repeats_outputs(services, source.owner) or await states.of(message) is not KeyState.FINISHED:
        return step
    free = await freeing(services, source.owner, message.key)
    return replace(step, otherwise=replace(free, otherwise=step.otherwise)) if free else step
