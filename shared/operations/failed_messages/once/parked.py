"""Sends a message that a `once` function has parked back to the queue that triggers the function.

Only a queue has no other readers. A copy on a topic or an event hub would also reach functions that are not protected.
"""

import inspect
import json
from collections.abc import Mapping
from contextlib import aclosing
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from uuid import uuid4

from ....app import Service
from ....app.once.messages import ID_PROPERTY, KEY_PROPERTY, SOURCE_PROPERTY
from ....app.once.protected import Protected
from ....app.once.resubmitted import COPY_OF
from ....host_rules.app_settings import connection_name
from ....host_rules.host_json import read_host_settings
from ....idempotency import Delivery, Marker, Reason
from ....idempotency.identity.origin import APP, SOURCE
from ...commands import LIST_CALLS, Action, Command, Part, freeing_key
from ...environment.services import Services
from ...environment.sources import Kind, Source, connected
from ...environment.storage_queues import queue_client, stored_text
from ...errors import InvalidRequest, first_line
from ...risks import RiskKind
from ...steps import NO_LONGER_NEEDED, OTHER_READERS, OTHERS_GET_IT, Step
from ..age import Doubt, doubt_about_failed
from ..edits import Edit
from ..model import OpenMessage
from ..prediction import Advice, Prediction
from ..redelivery import Copy, redelivery_to_queue
from . import keys as once_keys
from . import queues as once_queues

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
_REPEAT = "so another copy of the message could run the function again."
OTHER_KEY = f"It may run under another key, {_REPEAT}"
UNKNOWN_KEY = (
    "Its key cannot be computed here, and a copy gets a new id. If identity= reads that id, and not only the body, "
    "work that was done is repeated."
)
_NO_SESSION = "Its queue requires a session id, and none was saved. Find it out, and pass it as the partition key."
_ONLY_BODY = "Only its body was saved, so the copy lacks the original's subject, properties and other fields."
_ADDED_PROPERTIES = (KEY_PROPERTY, ID_PROPERTY, SOURCE_PROPERTY, COPY_OF)
_WITHOUT_BODY = ("httpTrigger", "blobTrigger", "timerTrigger")
"""The triggers for which at most a description of the argument is parked."""


async def predict(services: Services, message: OpenMessage, edit: Edit) -> Prediction:
    function, key = message.failed.consumer, once_keys.key_of(message)
    reason = message.failed.reason
    depends_on_key = reason in (Reason.UNCERTAIN, Reason.UNACCOUNTED)
    found = await once_keys.marker_of(services, function, key) if key and depends_on_key else None
    if found:
        claim = found[1].claim
        if claim is None and reason == Reason.UNACCOUNTED:
            why = "Its key is finished, so its output would not be written. If that is missing, free the key first."
            return Prediction(Advice.SKIP, why, remedy=freeing_key("parked", function, str(key)))
        if claim is None:
            return Prediction(Advice.DONE, "Its key is finished.")
        if claim.refusal:
            return Prediction(Advice.SKIP, "Its key is stopped. Resolve that first.", remedy=LIST_CALLS)

    is_mismatch = reason == Reason.FINGERPRINT_MISMATCH
    held = await once_keys.marker_of(services, function, key) if key and is_mismatch else None
    if held and (foreign := of_other_app(services, message, held[1])):
        return Prediction(Advice.SKIP, foreign.advice)
    if not has_queue(services, function):
        renaming = for_other_app(services, held[1]) if held else None
        step = renaming or instead_of_resubmitting(services, message, is_held=held is not None)
        return Prediction(Advice.SKIP, f"{step.advice} {NO_LONGER_NEEDED}")

    protected = services.once_functions[function]
    if _has_sessions(protected) and not _edited(services, message, edit).session_id:
        resubmit = Command(Action.RESUBMIT, (message.failed.name,), "parked", edits=(Part.SESSION_ID,))
        return Prediction(Advice.SKIP, _NO_SESSION, remedy=resubmit)

    sent = Prediction(Advice.SEND, "It is sent to its queue as a new message.", has_no_marker=True)
    return sent.with_risk(RiskKind.CHANGED_COPY, _ONLY_BODY if _has_only_body(protected, message.delivery) else "")


def _has_only_body(function: Protected, parked: Delivery) -> bool:
    """Up to version 0.12.0, the row of a Service Bus SDK message had none of its fields, not even its time or id."""
    is_service_bus = function.trigger["type"] == "serviceBusTrigger"
    return is_service_bus and parked.enqueued_at is None and ID_PROPERTY not in parked.properties


async def doubt_about_key(services: Services, message: OpenMessage, *, is_edited: bool = False) -> Doubt | None:
    """Return why a parked message's key may have expired, or None if it cannot have, or is still stored."""
    function = message.failed.consumer
    key = once_keys.key_of(message)
    lifetime = once_keys.lifetime_of_keys(services, function)
    doubt = doubt_about_failed(lifetime, message.failed, ignores_mismatch=is_edited)
    is_stored = doubt and key and await once_keys.marker_of(services, function, key)
    return None if is_stored else doubt


def has_queue(services: Services, function: str) -> bool:
    """Whether a queue triggers the function, with one message at a time."""
    trigger = services.once_functions[function].trigger
    return "queueName" in trigger and str(trigger.get("cardinality")).upper() != "MANY"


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


async def copy_of(services: Services, message: OpenMessage, edit: Edit) -> tuple[Delivery, str]:
    """Return the copy to send, and a risk if it may not get the parked message's key.

    The copy has a new id, because duplicate detection would drop the original's. A property can link the copy to the
    old id, so that `identity` and `fingerprint` still see it. The first row that fits decides:

        Case                                                 Link   Risk
        the id is not chosen, and a link would not help      no     if the key differs, except in a corrected mismatch
        a mismatch, whose key is still held                  no     unless the operator has corrected the message
        the operator has chosen the id                       no     if the key differs
        any other                                            yes    if the key differs

    So only a mismatch gives up its key. If other content holds the key of any other message, its copy is parked as a
    mismatch, and the operator is then told to compare the two.
    """
    function = message.failed.consumer
    parked = message.delivery
    key = once_keys.key_of(message)
    read = partial(once_queues.read, services, function)

    edited = _edited(services, message, edit)
    properties = {name: value for name, value in edited.properties.items() if name not in _ADDED_PROPERTIES}
    new_id = edit.new_id or str(uuid4())
    unlinked = replace(edited, message_id=new_id, properties=properties, enqueued_at=datetime.now(UTC))
    without_link = read(unlinked)
    risk_without_link = OTHER_KEY if key and without_link.key != key else ""

    # Up to version 0.11.0, a row with a key stored only the key's text, which may or may not be the message id.
    has_stored_id = ID_PROPERTY in parked.properties
    linked = once_queues.linked_to(str(parked.properties.get(ID_PROPERTY, parked.message_id or "")), unlinked)
    with_link = read(linked)

    if without_link.key and with_link == without_link:
        link_helps = False
    elif not key:
        is_placeholder = without_link.key and not with_link.key
        link_helps = not is_placeholder
    else:
        link_helps = has_stored_id or (without_link.key != key and read(parked).key == key)

    async def is_contested(candidate: str | None) -> bool:
        is_mismatch = message.failed.reason == Reason.FINGERPRINT_MISMATCH
        return bool(is_mismatch and candidate and await once_keys.marker_of(services, function, candidate))

    is_corrected = replace(edit, partition_key=None)  # A partition key may only name the message's session.
    if not edit.new_id and not link_helps:
        # Further copies of a mismatch cannot run either, so giving it an id of its own doubles nothing.
        return unlinked, "" if is_corrected and await is_contested(key) else risk_without_link

    if await is_contested(with_link.key or key):
        return unlinked, "" if is_corrected else OTHER_KEY

    if edit.new_id:
        return unlinked, risk_without_link

    return linked, OTHER_KEY if key and with_link.key != key else ""


def _edited(services: Services, message: OpenMessage, edit: Edit) -> Delivery:
    """Return the message as its producer sent it, with the operator's edits."""
    function = services.once_functions[message.failed.consumer]
    sent = once_queues.without_replaced_fields(function.trigger, message.delivery)
    edited = edit.apply_content(sent)

    # Up to version 0.12.0, a row did not store the session id. Service Bus requires a partition key to equal it.
    if _has_sessions(function) and not edited.session_id:
        return replace(edited, session_id=edited.partition_key)
    return edited


async def send(services: Services, message: OpenMessage, copy: Delivery) -> None:
    function = services.once_functions[message.failed.consumer]
    trigger = function.trigger
    if trigger["type"] == "queueTrigger":
        await _send_to_storage_queue(services, function, copy)
        return

    source = Source(message.failed.consumer, Kind.SERVICE_BUS, connection=trigger.get("connection") or "ServiceBus")
    addressed = Copy(replace(message, broker_properties=once_queues.addresses_of(copy)), copy)
    async with (
        connected(services, source) as broker,
        aclosing(redelivery_to_queue(broker, trigger["queueName"], sessions=_has_sessions(function))) as redelivery,
    ):
        try:
            await redelivery.check(addressed)
        except ValueError as error:
            raise InvalidRequest(f"The broker would refuse {message.failed.name}: {first_line(error)}.") from error
        await redelivery.deliver([addressed])


async def _send_to_storage_queue(services: Services, function: Protected, copy: Delivery) -> None:
    trigger = function.trigger
    queue = trigger["queueName"]
    settings = services.target.settings
    connection = connection_name(settings, trigger.get("connection") or "Storage", is_service_bus=False)
    text = stored_text(copy.body, uses_base64=uses_base64(function, settings))

    source = Source(function.declaration.name, Kind.STORAGE_QUEUE, connection=connection)
    async with (
        services.calling(Service.STORAGE, queue, connection=connection),
        connected(services, source) as broker,
        queue_client(broker, queue) as client,
    ):
        await client.send_message(text)


def _has_sessions(function: Protected) -> bool:
    return bool(function.trigger.get("isSessionsEnabled"))


def uses_base64(function: Protected, settings: Mapping[str, str]) -> bool:
    folders = Path(inspect.getfile(function.wrapper)).parents
    folder = next((each for each in folders if (each / "host.json").exists()), None)
    return (read_host_settings(settings, folder) or {}).get("extensions:queues:messageencoding", "").lower() != "none"
