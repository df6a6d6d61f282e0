"""Reads a message that a `once` function has parked, and says why it cannot return to the function's queue.

Only a queue has no other readers. A copy on a topic or an event hub would also reach functions that are not protected.
"""

import json
from collections.abc import Mapping
from dataclasses import replace
from uuid import uuid4

from ....app.once.messages import ID_PROPERTY, KEY_PROPERTY, SOURCE_PROPERTY
from ....app.once.resubmitted import COPY_OF
from ....app.once.triggers import is_binary, is_single_queue
from ....idempotency import Delivery, Marker, Reason
from ....idempotency.keys.once_origin import APP, SOURCE
from ...commands import LIST_CALLS, Action, Command, Part, freeing_key
from ...environment.services import Services
from ...environment.sources import Kind, Source
from ...next_steps import NO_LONGER_NEEDED, OTHER_READERS, OTHERS_GET_IT, Step
from ...risks import RiskKind
from ..copies.age import Doubt, doubt_about_failed
from ..copies.prediction import Advice, Prediction
from ..model import FailedMessage, OpenMessage
from ..sources import once_queues
from . import keys

_SEND_BODY = Step(
    "It cannot be resubmitted, because it did not come from a queue. If it is still needed, save its body. Then do "
    f"its work by hand, or send it as its producer does. {OTHER_READERS}",
    Command(Action.SHOW_MESSAGE, saves_body=True),
)
_SEND_ARGUMENT = Step(
    "It cannot be resubmitted, because its function has no trigger. Only its content was saved. Do its work by "
    "hand, or have the producer send it again. If the argument is the whole message, you can also send it as its "
    f"producer does. {OTHER_READERS}",
    Command(Action.SHOW_MESSAGE, saves_body=True),
)
_NOT_SAVED = Step(
    "It cannot be resubmitted, and its content may not have been saved. If it is still needed, do its work by "
    f"hand, or have its producer send it again. {OTHER_READERS}",
    Command(Action.SHOW_MESSAGE, shows_body=True),
)
_ONLY_A_MESSAGE = (
    "It cannot be resubmitted. Its key is not stopped, so only a message may do its work: a later copy would repeat "
    "what is done in any other way."
)
_COMES_AGAIN: Mapping[str | None, str] = {
    "httpTrigger": "Ask its client to repeat the request with the same key.",
    "timerTrigger": "Start the timer with a manual run, while identity= still returns the same id.",
    None: (
        "If the message that made this call is listed as failed, repair that. If it is still being retried, wait. "
        f"Otherwise have it sent again, or its request or timer run repeated. {OTHER_READERS}"
    ),
}
"""What makes a call again, by the type of the function's trigger. A helper has none."""
_SEND_AGAIN = f"Have it sent again, or save its body and send it as its producer does. {OTHER_READERS}"
OWN_ID = "If it is a different message, give it its own id, which its further copies must get too."
_WITH_OWN_ID = (
    f"It cannot be resubmitted, so its producer must send it. {OWN_ID} {OTHERS_GET_IT} "
    "Then discard this copy, and any message that has failed because of it."
)
_OTHER_APP = (
    "The function app {app} holds its key, for a message from {source}. If that is another app with other work, save "
    "the body, give this app's function another name in @app.once, and deploy. Copies of its earlier messages then "
    "run again. Have this message sent again with its id unchanged, and discard this copy."
)
_NOT_OURS = (
    "It came from {source}, which this function does not read, so another app has the same name in @app.once. "
    "Repair it with that app's code and settings."
)
_NO_SESSION = "Its queue requires a session id, and none was saved. Find it out, and pass it as the partition key."
_ONLY_BODY = "Only its body was saved, so the copy lacks the original's subject, properties and other fields."
_ADDED_PROPERTIES = (KEY_PROPERTY, ID_PROPERTY, SOURCE_PROPERTY, COPY_OF)
_WITHOUT_BODY = ("httpTrigger", "blobTrigger", "timerTrigger")
"""The triggers for which at most a description of the argument is parked."""


def source_of(services: Services, function: str) -> Source:
    """Return the queue that triggers the function. It has no name if the function has no such trigger."""
    trigger = services.once_functions[function].trigger
    is_storage = trigger.get("type") == "queueTrigger"
    return Source(
        function,
        Kind.STORAGE_QUEUE if is_storage else Kind.SERVICE_BUS,
        trigger.get("queueName", ""),
        sessions=bool(trigger.get("isSessionsEnabled")),
        connection=trigger.get("connection") or ("Storage" if is_storage else "ServiceBus"),
        is_binary=is_binary(trigger),
    )


def as_produced(services: Services, source: Source, message: OpenMessage) -> OpenMessage:
    """Return the message as its producer has sent it. It has no id if that is unknown, or only a placeholder."""
    parked = message.delivery
    delivery = replace(
        once_queues.without_replaced_fields(source, parked),
        message_id=str(parked.properties.get(ID_PROPERTY, parked.message_id or "")),
        properties={name: value for name, value in parked.properties.items() if name not in _ADDED_PROPERTIES},
    )
    addresses = once_queues.addresses_of(parked)

    key = message.failed.key
    if not (key and ID_PROPERTY in parked.properties):
        with_id = once_queues.read(services, source, delivery, **addresses).key
        with_other_id = once_queues.read(services, source, replace(delivery, message_id=str(uuid4())), **addresses).key

        # Up to version 0.11.0, a row with a key stored only the key's text, which may or may not be the message id.
        has_id = with_id == key != with_other_id if key else with_id or not with_other_id
        if not has_id:
            delivery = replace(delivery, message_id=None)
    return replace(message, delivery=delivery, broker_properties=addresses)


async def refusal(services: Services, message: OpenMessage) -> Prediction | None:
    """Return the outcome for a message that needs no copy, or of which none can be sent."""
    function = message.failed.consumer
    reason = message.failed.reason
    is_waiting = reason in (Reason.UNCERTAIN, Reason.UNACCOUNTED)
    is_mismatch = reason == Reason.FINGERPRINT_MISMATCH
    marker = await keys.marker_of(services, function, message.failed.key) if is_waiting or is_mismatch else None

    if marker and is_waiting:
        if marker.claim is None and reason == Reason.UNACCOUNTED:
            why = "Its key is finished, so its output would not be written. If that is missing, free the key first."
            return Prediction(Advice.SKIP, why, remedy=freeing_key("parked", function, marker.key))
        if marker.claim is None:
            return Prediction(Advice.DONE, "Its key is finished.")
        if marker.claim.refusal:
            return Prediction(Advice.SKIP, "Its key is stopped. Resolve that first.", remedy=LIST_CALLS)

    held = marker if is_mismatch else None
    if held and (foreign := of_other_app(services, message, held)):
        return Prediction(Advice.SKIP, foreign.advice)
    if has_queue(services, function):
        return None

    renaming = for_other_app(services, held) if held else None
    step = renaming or instead_of_resubmitting(services, message, is_held=held is not None)
    return Prediction(Advice.SKIP, f"{step.advice} {NO_LONGER_NEEDED}")


def with_losses(source: Source, message: OpenMessage, copy: Delivery, prediction: Prediction) -> Prediction:
    """Take into account that the copy lacks the fields that its row did not keep."""
    if source.sessions and not copy.session_id:
        resubmit = Command(Action.RESUBMIT, (message.failed.name,), "parked", edits=(Part.SESSION_ID,))
        return Prediction(Advice.SKIP, _NO_SESSION, remedy=resubmit)

    # Up to version 0.12.0, the row of a Service Bus SDK message had none of its fields, not even its time or id.
    parked = message.delivery
    has_only_body = source.kind is Kind.SERVICE_BUS and not (parked.enqueued_at or ID_PROPERTY in parked.properties)
    return prediction.with_risk(RiskKind.CHANGED_COPY, _ONLY_BODY if has_only_body else "")


async def doubt_about_key(services: Services, message: FailedMessage, *, is_edited: bool = False) -> Doubt | None:
    """Return why a parked message's key may have expired, or None if it cannot have, or is still stored."""
    lifetime = keys.lifetime_of_keys(services, message.consumer)
    doubt = doubt_about_failed(lifetime, message, ignores_mismatch=is_edited)
    return None if doubt and await keys.marker_of(services, message.consumer, message.key) else doubt


def has_queue(services: Services, function: str) -> bool:
    """Whether a queue triggers the function, with one message at a time."""
    return is_single_queue(services.once_functions[function].trigger)


def instead_of_resubmitting(services: Services, message: OpenMessage, *, is_held: bool) -> Step:
    """Advise on a message that has no queue to return to. `is_held` says whether its key has a marker."""
    trigger = services.once_functions[message.failed.consumer].trigger.get("type")
    reason = message.failed.reason
    if reason in (Reason.MALFORMED, Reason.NO_STABLE_KEY):
        return _for_unusable(trigger, message.delivery)

    reading = _NOT_SAVED.command if trigger in _WITHOUT_BODY else _SEND_BODY.command
    if reason == Reason.FINGERPRINT_MISMATCH and is_held:
        return Step(_WITH_OWN_ID, reading)
    return Step(f"{_ONLY_A_MESSAGE} {_COMES_AGAIN.get(trigger, _SEND_AGAIN)}", reading)


def for_other_app(services: Services, marker: Marker) -> Step | None:
    """Advise on a message whose key was used for another source, by an app that has the same `once` name."""
    origin = marker.origin or {}
    source = services.once_functions[marker.consumer].source
    if not source or origin.get(SOURCE, source) == source:
        return None

    advice = _OTHER_APP.format(app=origin[APP], source=origin[SOURCE])
    return Step(f"{advice} {OTHER_READERS}", _SEND_BODY.command)


def of_other_app(services: Services, message: OpenMessage, marker: Marker) -> Step | None:
    """Advise on a message that another app has parked, because this one holds its key."""
    own = services.once_functions[marker.consumer].source
    source = message.delivery.properties.get(SOURCE_PROPERTY, own)
    if source == own or (marker.origin or {}).get(SOURCE) != own:
        return None
    return Step(_NOT_OURS.format(source=source), _NOT_SAVED.command)


def _for_unusable(trigger: str | None, delivery: Delivery) -> Step:
    """No copy of such a message runs the function. Its row does not record whether the body is the message."""
    if trigger in _WITHOUT_BODY or delivery.body in (b"", b"null"):
        return _NOT_SAVED
    if trigger:
        return _SEND_BODY
    is_from_broker = delivery.enqueued_at is not None
    return _SEND_ARGUMENT if is_from_broker or _is_structured(delivery.body) else _NOT_SAVED


def _is_structured(body: bytes) -> bool:
    """A helper's argument that is text or a number may be only the message's id."""
    try:
        return isinstance(json.loads(body), dict | list)
    except (ValueError, RecursionError):
        return False
