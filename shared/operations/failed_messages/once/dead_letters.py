"""Decides whether, and under which id, a dead-lettered message of a `once` function goes back to its queue.

The function sees the id of the copy. A new id can change the message's key, and duplicate detection silently drops a
copy with the old one. The first row that fits decides:

    Case                                                          The copy's id
    the operator has chosen an id                                 that id, with a suffix if the queue could drop it
    the message has no id                                         a new one
    the queue cannot drop the copy                                the original's
    only a helper has `once`, so the key is unknown               a UUID, with a property that names the old id
    neither the key nor the fingerprint depends on the id         a new one
    the key stays the same if a property names the old id         a UUID, which the function may parse
    any other                                                     none: the operator must choose one
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from uuid import UUID

from azure.core.exceptions import ClientAuthenticationError

from ....app import Service
from ....app.once.resubmitted import original_id
from ....idempotency import Delivery
from ...commands import Action, Command, Options, Part, saving_body
from ...environment.services import Services
from ...environment.sources import Source
from ...errors import InvalidRequest, ServiceUnavailable
from ...risks import RiskKind
from ...steps import CRASH_USES_DELIVERIES, IRREVERSIBLE, NO_LONGER_NEEDED, OTHER_READERS, Step
from ..age import doubt_about_failed
from ..causes import CONVERTS_BODY, advice_for_producer
from ..edits import Edit
from ..model import FailedMessage, OpenMessage
from ..prediction import Advice, Prediction
from ..redelivery import Copy, copy_id
from . import keys as once_keys
from . import queues as once_queues
from .keys import KeyState
from .outputs import freeing, repeats_outputs, with_freeing
from .parked import OTHER_KEY, UNKNOWN_KEY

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
_USED_UP = (
    "If the function or an output binding failed on every delivery, fix the cause, which is in the app's log. "
    f"{CRASH_USES_DELIVERIES}"
)
_NEEDS_ID = (
    "Its key may depend on its message id, and {}, so a copy with that id could be dropped. "
    "If its work has not been done, give it a new id."
)
_OTHER_ID = (
    "It keeps its key, but the function sees a new message id. If the function stores that id or passes it to a "
    "provider, discard it instead, and have its producer send it again after the duplicate detection window."
)
_MAX_ID_PREFIX, _SUFFIX = 100, 16
_UUID_DIGITS = 32


class _KeyStates:
    """Reads the states of a function's keys for advice, which must not fail a command if the store is unavailable."""

    def __init__(self, services: Services, owner: str) -> None:
        self._services = services
        self._owner = owner
        self._has_failed = False

    async def of(self, message: FailedMessage) -> KeyState:
        if self._has_failed:  # Each further message would wait for its own timeout.
            return KeyState.UNREADABLE
        try:
            return await once_keys.state_of(self._services, self._owner, next(iter(message.keys), None))
        except (InvalidRequest, ServiceUnavailable):
            self._has_failed = True
            return KeyState.UNREADABLE


class OnceQueue:
    """`broker` has the connection that the function's trigger names."""

    def __init__(self, services: Services, broker: Services, source: Source) -> None:
        self._services = services
        self._broker = broker
        self._source = source
        self._states = _KeyStates(services, source.owner)
        self._drop_risk: str | None = None

    async def plan(self, message: OpenMessage, edit: Edit, *, beyond_retention: bool) -> tuple[Copy, Prediction]:
        """Return the copy, with the id under which to send it, and whether to send it."""
        copy = Copy(message, edit.apply_content(message.delivery))
        if self._source.group:
            advice = _for_subscription(await self._states.of(message.failed))
            return copy, Prediction(Advice.SKIP, f"{advice} Then discard it.")

        sent = await self._with_id(copy, edit.new_id)
        if sent is None:
            why = _NEEDS_ID.format(await self._why_dropped())
            needs_id = Prediction(Advice.SKIP, why, remedy=Options(edits=(Part.MESSAGE_ID,)))
            return copy, await refusal_if_used(self._services, self._source.owner, message) or needs_id

        prediction = await self._predict(message, sent, is_edited=bool(edit), beyond_retention=beyond_retention)
        return replace(copy, delivery=sent), prediction

    async def _predict(
        self, message: OpenMessage, sent: Delivery, *, is_edited: bool, beyond_retention: bool
    ) -> Prediction:
        owner = self._source.owner
        keeps_key = message.key is not None and self._read(message, sent).key == message.key
        if not keeps_key and (used := await refusal_if_used(self._services, owner, message, is_edited=is_edited)):
            return used
        if not beyond_retention and (expired := refusal_if_expired(self._services, owner, message.failed)):
            return expired

        old_id = message.delivery.message_id
        has_new_id = sent.message_id != old_id
        why = f"It is sent to its queue as {sent.message_id}." if has_new_id else "It is sent to its queue."
        if not keeps_key and (message.key or (old_id and has_new_id)):
            risk = OTHER_KEY if message.key else UNKNOWN_KEY
            return Prediction(Advice.SEND, why).with_risk(RiskKind.DUPLICATE, risk)

        # It is sent in every state. Even after a finished call, the host may have failed to write the outputs.
        state = await self._states.of(message.failed)
        why = f"{why} {self._fate_of_copy(state)}"
        if state is KeyState.FINISHED:
            why = await with_freeing(self._services, owner, message.key, why)
        prediction = Prediction(Advice.SEND, why)
        return self._with_remark_on_link(prediction, sent, state)

    def _fate_of_copy(self, state: KeyState) -> str:
        """Say what the app does with a copy whose key is in this state."""
        declaration = self._services.once_functions[self._source.owner].declaration
        match state:
            case KeyState.FINISHED if declaration.outputs == "skip":
                return f"{state.value}, so the function does not run again, and no output is written."
            case KeyState.FINISHED:
                return f"{state.value}, so the function does not run again. Any recorded outputs are written again."
            case KeyState.STOPPED:
                return f"{state.value}, so the function does not run. The copy is parked until you resolve the key."
            case KeyState.CLAIMED if declaration.in_doubt == "repeat":
                return f"{state.value}. If that call has crashed, the function runs again."
            case KeyState.CLAIMED:
                return f"{state.value}. If that call has crashed, the copy is parked until you resolve the key."
            case KeyState.UNREADABLE:
                return f"{state.value}. A finished key does not run again."
        return "A finished key does not run again."

    def _with_remark_on_link(self, prediction: Prediction, sent: Delivery, state: KeyState) -> Prediction:
        """Say if a copy has a new id, and names its original's id in a property."""
        if original_id(sent.message_id, sent.properties) == sent.message_id:
            return prediction

        may_run = state not in (KeyState.FINISHED, KeyState.STOPPED)
        if may_run:
            prediction = prediction.with_remark(_OTHER_ID)
        return prediction

    async def _with_id(self, copy: Copy, chosen_id: str | None) -> Delivery | None:
        """Apply the module's table. A generated id is a hash, so the queue drops the copy of a repeated command."""
        delivery = copy.delivery
        unique = copy_id(copy, self._source.owner)
        if chosen_id:
            if await self._why_dropped():
                chosen_id = f"{chosen_id[:_MAX_ID_PREFIX]}-{unique[-_SUFFIX:]}"
            return replace(delivery, message_id=chosen_id)

        renamed = replace(delivery, message_id=unique)
        if not delivery.message_id:
            return renamed
        if not await self._why_dropped():
            return delivery

        uuid = UUID(unique[-_UUID_DIGITS:], version=4)
        linked = once_queues.linked_to(delivery.message_id, replace(delivery, message_id=str(uuid)))
        if not self._services.once_functions[self._source.owner].trigger:
            return linked

        with_old_id = self._read(copy.original, delivery)
        if with_old_id.key is None:
            return None
        if self._read(copy.original, renamed) == with_old_id:
            return renamed
        return linked if self._read(copy.original, linked).key == with_old_id.key else None

    def _read(self, original: OpenMessage, copy: Delivery) -> once_queues.Reading:
        """The copy will have another enqueued time and sequence number than the original."""
        delivery = replace(copy, enqueued_at=datetime.max.replace(tzinfo=UTC))
        metadata = original.broker_properties
        return once_queues.read_from(self._services, self._source, delivery, sequence_number=0, **metadata)

    async def _why_dropped(self) -> str:
        """Return why the queue might drop a copy with a known id, or an empty string if it would not."""
        if self._drop_risk is None:
            broker, queue = self._broker, self._source.entity
            async with broker.calling(Service.SERVICE_BUS, queue):
                try:
                    async with broker.runtime.clients.brokers.service_bus().administration() as client:
                        detects = (await client.get_queue(queue)).requires_duplicate_detection
                    self._drop_risk = "the queue detects duplicates" if detects else ""
                except ClientAuthenticationError:
                    self._drop_risk = "only an Azure Service Bus Data Owner can see if the queue detects duplicates"
        return self._drop_risk


async def refusal_if_used(
    services: Services, function: str, message: OpenMessage, *, is_edited: bool = False
) -> Prediction | None:
    """Refuse a copy with another key if the original's key is finished, stopped or claimed."""
    state = await once_keys.state_of(services, function, message.key)
    if state is KeyState.FREE:
        return None

    advice = "Resubmit it without changing its key." if is_edited else f"{_INSTEAD_OF_COPY[state]} Then discard it."
    return Prediction(Advice.SKIP, f"{state.value}, and a copy would run again under another key. {advice}")


def _for_subscription(state: KeyState) -> str:
    if state is KeyState.FREE:
        return f"{_SUBSCRIPTION} {_SEND_AGAIN}"
    return f"{_SUBSCRIPTION} {state.value}. {_INSTEAD_OF_COPY[state]}"


def refusal_if_expired(services: Services, function: str, message: FailedMessage) -> Prediction | None:
    if not doubt_about_failed(once_keys.lifetime_of_keys(services, function), message):
        return None
    why = "Older than the retention of its key, so it could run twice. If it has not run, resubmit it beyond retention."
    return Prediction(Advice.SKIP, why, remedy=Options(beyond_retention=True))


async def next_steps(services: Services, source: Source, messages: Sequence[FailedMessage]) -> list[Step]:
    states = _KeyStates(services, source.owner)
    if not source.group:
        return [await _step_with_freeing(services, source, message, states) for message in messages]

    return [_step_for_subscription(message, await states.of(message)) for message in messages]


def _step_for_subscription(message: FailedMessage, state: KeyState) -> Step:
    advice = _for_subscription(state)
    if message.unbound_body:
        advice = f"{advice_for_producer(message.unbound_body)} {advice}"
    return Step(advice, saving_body("dead-letters", message.name), _discarding(message))


def _discarding(message: FailedMessage) -> Step:
    return Step(NO_LONGER_NEEDED, Command(Action.DISCARD_MESSAGE, (message.name,), "dead-letters"))


async def _step_with_freeing(services: Services, source: Source, message: FailedMessage, states: _KeyStates) -> Step:
    step = _step_for_queue(services, source, message)
    if not repeats_outputs(services, source.owner) or await states.of(message) is not KeyState.FINISHED:
        return step
    free = await freeing(services, source.owner, next(iter(message.keys), None))
    return replace(step, otherwise=replace(free, otherwise=step.otherwise)) if free else step


def _step_for_queue(services: Services, source: Source, message: FailedMessage) -> Step:
    advice = {
        "MaxDeliveryCountExceeded": _USED_UP,
        "TTLExpiredException": "Check that the app is running.",
    }.get(message.reason, "Remove the cause that the description names.")
    if message.unbound_body:
        advice = f"{advice_for_producer(message.unbound_body)} {CONVERTS_BODY}"

    resubmit = Command(Action.RESUBMIT, (message.name,), "dead-letters")
    if expired := refusal_if_expired(services, source.owner, message):
        beyond = replace(resubmit, beyond_retention=True)
        anyway = Step(f"{advice} {expired.why} {IRREVERSIBLE}", beyond, _discarding(message))
        reading = Command(Action.SHOW_MESSAGE, (message.name,), "dead-letters", shows_body=True)
        return Step("Find out whether its work was done.", reading, anyway)
    return Step(advice, resubmit, _discarding(message), takes_many=True)
