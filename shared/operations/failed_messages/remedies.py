"""Suggests what an operator should do about a failed message, based on why it failed.

The message is either in a dead-letter queue or "parked", which means that the app saved it in Table storage.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from itertools import batched
from operator import attrgetter
from typing import Any

from ...app import Declared, Service
from ...app.declarations import default_name
from ...idempotency import (
    Delivery,
    Document,
    IdempotentConsumer,
    IdentityMismatch,
    LatestStateConsumer,
    Malformed,
    Marker,
    Place,
    Reason,
    TransientFailure,
)
from ...idempotency.errors import Unwanted
from ...idempotency.identity.identification import partition_of
from ...idempotency.markers.placement import marker_in
from ...idempotency.storage.store import MAX_DOCUMENTS_PER_READ, read_across
from ..environment.services import Services
from ..errors import InvalidRequest, ServiceUnavailable, gather
from ..history.marker_events import result_of
from ..stuck_work import once_keys
from ..stuck_work.pending import IRREVERSIBLE, NO_LONGER_NEEDED, WHY, Step, saving_body
from ..text import age, moment
from . import once_dead_letters, once_queues, once_resubmission
from .edits import identity_options, options_for
from .identification import deliveries_of, key_of, marker_id_of
from .model import FailedMessage, FailedMessages, OpenMessage
from .prediction import Advice, Prediction, predict, retention_of

_BODY, _NEW_ID = ("--body", "FILE"), ("--new-id", "ID")
_READ, _SAVE = ("show", "--body"), ("show", "--save-body", "FILE")
_DISCARD = Step(NO_LONGER_NEEDED, ("discard",))
_FRESH_ID = Step(
    "Only if the bodies have no id, get one from the producer. Copies of one message must get the same id, and "
    f"declaring identity= afterwards can apply it twice. {IRREVERSIBLE}",
    ("resubmit", *_NEW_ID),
)
_MISSING_VALUE = "Ask the producer for the missing id or partition. Copies of one message must get the same id."
REMEDIES: Mapping[str, Step] = {
    "Malformed": Step("Change the code to accept it, or fix the producer and correct the body.", ("resubmit", *_BODY)),
    "NoStableKey": Step(
        "If the bodies have an id, declare identity= and deploy. Then resubmit without changes, so that copies are "
        "recognised.",
        ("resubmit",),
        _FRESH_ID,
    ),
    "IdentityMismatch": Step("Ask the producer whether the id or the body is right.", ("resubmit", *_BODY)),
    "FingerprintMismatch": Step(
        f"If it is a different message, give it its own id. {IRREVERSIBLE}", ("resubmit", *_NEW_ID)
    ),
    "AlreadyExists": Step("Decide which of the two messages is right.", ("resubmit", *_BODY)),
    "TooLarge": Step("Ask the producer to send it in smaller parts.", _SAVE, _DISCARD),
    "Refused": Step("Remove the cause of the refusal.", ("resubmit",)),
    "Failed": Step("Deploy a fix, or restore the service that the handler calls.", ("resubmit",)),
    "Uncertain": Step("Resolve the in-doubt call first.", ("resubmit",)),
    "Unaccounted": Step("Lift the refusal or close the calls first.", ("resubmit",)),
    "Blocked": Step("Resubmit it once no earlier message blocks its session.", ("resubmit",)),
    "MaxDeliveryCountExceeded": Step("Wait for the outage to end, or fix the deployment.", ("resubmit",)),
    "TTLExpiredException": Step("Check that the app is running.", ("resubmit",)),
}
"""For each failure reason, the default advice and the subcommand of `dead-letters` or `parked` to suggest."""
_OTHER = Step("Remove the cause that the description names.", ("resubmit",))
_IGNORED = Step("This code ignores the type. Resubmitting only clears the list.", ("resubmit",))
_PROCESSED = Step("The work has since been recorded as done. Resubmitting only clears the list.", ("resubmit",))
_ACCEPTED = Step("This code accepts the content. Once it is deployed, resubmit without changes.", ("resubmit",))
_BY_HANDLER = Step("If the handler itself raised the error, correct the body.", ("resubmit", *_BODY))
_ONCE_REMEDIES: Mapping[str, Step] = {
    Reason.NO_STABLE_KEY: Step("Add the id to the body, or correct identity=.", ("resubmit", *_BODY)),
    Reason.FINGERPRINT_MISMATCH: Step(REMEDIES[Reason.FINGERPRINT_MISMATCH].advice, ("resubmit", *_BODY)),
    Reason.MALFORMED: Step("Correct the body, or correct fingerprint=.", ("resubmit", *_BODY)),
}
_RESOLVED = "The outcome is no longer in doubt."
_WAIT_FOR_OPERATOR = (Reason.UNCERTAIN, Reason.UNACCOUNTED)
_DEPEND_ON_MARKER = (Reason.UNCERTAIN, Reason.FINGERPRINT_MISMATCH)
_DEPEND_ON_CODE = (Reason.MALFORMED, Reason.NO_STABLE_KEY)
_OUT_OF_ORDER = (
    "Later messages of its session may have been processed. Check in the session's history that it can still be "
    "applied, and discard it if not."
)
_EDITED_BEFORE = (
    "An earlier resubmission may have applied it with another body or id, so a second one could apply it twice. "
    "Discard it."
)
_MAY_HAVE_EXPIRED = "Its marker may have expired. Check in its documents whether it was processed."
_NOT_APPLIED = "Only if that resubmission had no edits, or a restore has undone it:"

type _Found = tuple[str, Marker]
"""A partition, and the marker that it holds."""


@dataclass(frozen=True, slots=True)
class _Case:
    """A failed message and its present state. A field is None if it is unknown, or the advice does not depend on it."""

    message: FailedMessage
    delivery: Delivery | None = None
    found: _Found | None = None
    prediction: Prediction | None = None


async def next_step(services: Services, source: FailedMessages, message: FailedMessage) -> Step:
    """Suggest a command for this message."""
    [step] = await _steps_for_alike(services, source, [message])
    return step


async def next_steps(services: Services, source: FailedMessages, messages: Iterable[FailedMessage]) -> dict[str, Step]:
    """Suggest a command for each message, by its name. A queue is read at most once for each failure reason."""
    batches: dict[tuple[str, str, str], list[FailedMessage]] = defaultdict(list)
    for message in messages:
        batches[message.consumer, message.source, message.reason].append(message)
    steps: dict[str, Step] = {}
    for alike in batches.values():
        found = await _steps_for_alike(services, source, alike)
        steps |= {message.name: step for message, step in zip(alike, found, strict=True)}
    return steps


async def _steps_for_alike(services: Services, source: FailedMessages, messages: Sequence[FailedMessage]) -> list[Step]:
    """Suggest a command for each of these messages, which have the same consumer, source and reason."""
    first = messages[0]
    if source.command == "dead-letters" and (queue := once_queues.by_name(services).get(first.consumer)):
        return [once_dead_letters.next_step(queue, each) for each in messages]
    if first.consumer in services.runtime.declarations.once:
        return await _once_steps(services, source, messages)
    declared = services.consumers.get(first.consumer) or _successor(services, source, first)
    if declared is None:
        advice = f"This app has no consumer {first.consumer}. Restore it, deploy, and resubmit."
        successor = Step(
            "If another consumer has taken its place, name it.", ("resubmit", "--to", "CONSUMER"), _DISCARD
        )
        remedy = Step(advice, ("resubmit",), successor if services.consumers else _DISCARD)
        steps = [(_completed(remedy, source, each), each) for each in messages]
        return [_after_edit(step, source, each) if each.was_edited else step for step, each in steps]
    cases = await _examine(services, source, declared, messages)
    return [_step_for(source, declared, case) for case in cases]


async def _examine(
    services: Services, source: FailedMessages, declared: Declared, messages: Sequence[FailedMessage]
) -> list[_Case]:
    """Read what the advice depends on. It is only advice, so a failure of the database is ignored."""
    consumer, reason = declared.consumer, messages[0].reason
    needs_prediction = isinstance(consumer, IdempotentConsumer | LatestStateConsumer) and reason in _DEPEND_ON_CODE
    needs_marker = isinstance(consumer, IdempotentConsumer) and bool(consumer.effects or reason in _DEPEND_ON_MARKER)
    cases = {each.name: _Case(each) for each in messages}
    if not (needs_prediction or needs_marker):
        return list(cases.values())
    async with aclosing(source.open(messages, lock=False)) as batches:
        async for batch in batches:
            deliveries = [deliveries_of(declared, each.delivery) for each in batch]
            markers: Sequence[_Found | None] = [None] * len(batch)
            predictions: Sequence[Prediction | None] = [None] * len(batch)
            with suppress(InvalidRequest, ServiceUnavailable):
                async with services.calling(Service.COSMOS):
                    if needs_marker and isinstance(consumer, IdempotentConsumer):
                        markers = await _markers(consumer, deliveries)
                    if needs_prediction:
                        predictions = await predict(consumer, deliveries, beyond_retention=True)
            for opened, found, prediction in zip(batch, markers, predictions, strict=True):
                name = opened.failed.name
                cases[name] = _Case(cases[name].message, opened.delivery, found, prediction)
    return list(cases.values())


def _step_for(source: FailedMessages, declared: Declared, case: _Case) -> Step:
    message, is_mismatch = case.message, case.message.reason == Reason.FINGERPRINT_MISMATCH
    remedy = _remedy_for_calls(message, *case.found) if case.found and not is_mismatch else None
    remedy = remedy or _remedy_for_content(declared, case) or REMEDIES.get(message.reason, _OTHER)
    step = _completed(remedy, source, message, declared)
    if message.was_edited and step.arguments[1] not in ("discard", "show"):
        return _after_edit(step, source, message)
    if is_mismatch and step.arguments[1] == "resubmit":
        return _after_comparing(step, case.found[1] if case.found else None, source, message)
    if "--beyond-retention" in step.arguments:
        return replace(
            _completed(Step(_MAY_HAVE_EXPIRED, _READ), source, message), otherwise=step, present=step.present
        )
    return step


def _after_edit(step: Step, source: FailedMessages, message: FailedMessage) -> Step:
    otherwise = replace(step, advice=f"{_NOT_APPLIED} {step.advice}", otherwise=None, takes_many=False)
    return Step(_EDITED_BEFORE, (source.command, "discard", message.name, *WHY), otherwise)


def _completed(remedy: Step, source: FailedMessages, message: FailedMessage, declared: Declared | None = None) -> Step:
    """Turn a remedy, in the form of those in `REMEDIES`, into a whole command for this message.

    A step of the `effects` command is whole already.
    """
    advice, (action, *options) = remedy.advice, remedy.arguments
    otherwise = remedy.otherwise and _completed(remedy.otherwise, source, message, declared)
    if action == "effects":
        return replace(remedy, otherwise=otherwise)
    if action == "show":
        return replace(remedy, arguments=(source.command, action, message.name, *options), otherwise=otherwise)
    takes_many = action == "resubmit" and not options
    if declared and action == "resubmit":
        retention = retention_of(declared.consumer)
        if message.gap:
            advice += f" {_OUT_OF_ORDER}"
            takes_many = False
        if retention and message.since + retention <= datetime.now(UTC):
            advice = advice.removesuffix(f" {IRREVERSIBLE}")
            advice += f" If it was processed before its marker expired, it is applied twice. {IRREVERSIBLE}"
            options.insert(0, "--beyond-retention")
            takes_many = False
        if declared.consumer.name != message.consumer:
            options += ["--to", declared.consumer.name]
    return replace(
        remedy,
        advice=advice,
        arguments=(source.command, action, message.name, *options, *WHY),
        otherwise=otherwise,
        preparation=saving_body(source.command, message.name) if "--body" in options else remedy.preparation,
        takes_many=takes_many,
    )


def _remedy_for_content(declared: Declared, case: _Case) -> Step | None:
    """Advise from what today's code makes of the message, which may have changed since it was rejected."""
    reason, prediction = case.message.reason, case.prediction
    if prediction and prediction.advice is Advice.SEND:
        return replace(_ACCEPTED, otherwise=_BY_HANDLER if reason == Reason.MALFORMED else None)
    if prediction and prediction.advice is Advice.DONE:
        return _IGNORED if prediction.is_ignored else _PROCESSED
    if case.delivery is None:
        return None
    if reason == Reason.MALFORMED:
        return _routing_remedy(declared, case.delivery)
    if reason not in (Reason.NO_STABLE_KEY, Reason.FINGERPRINT_MISMATCH):
        return None
    options = _key_options(declared, case.delivery, reason)
    if not options:
        return Step("Its id cannot be edited. Ask the producer to send it again.", _SAVE, _DISCARD)
    repair = ("resubmit", *options)
    if reason == Reason.FINGERPRINT_MISMATCH:
        return replace(REMEDIES[reason], arguments=repair)
    if "--new-id" in options:
        return replace(REMEDIES[reason], otherwise=replace(_FRESH_ID, arguments=repair))
    return Step(_MISSING_VALUE, repair)


def _routing_remedy(declared: Declared, message: Delivery) -> Step | None:
    """Advise on a `Malformed` message that no handler takes. Returns None if its content is at fault."""
    consumer = declared.consumer
    if not isinstance(consumer, IdempotentConsumer | LatestStateConsumer) or not (routing := consumer.routing):
        return None
    for delivery in deliveries_of(declared, message):
        if delivery.rejection:
            return None
        try:
            kind = routing.type_of(delivery)
            try:
                chosen = consumer.for_delivery(delivery)
            except Malformed:
                options = options_for(declared, message, routing.subject_from or attrgetter("subject"))
                return _type_remedy(kind, options)
            chosen.parse(delivery)
        except Unwanted:
            continue
        except Exception:  # noqa: BLE001 - the app's parser or selector may raise anything
            return None
    return None


def _type_remedy(kind: str | None, options: Sequence[str]) -> Step:
    """`options` are those of `resubmit` that change the type. There are none if it is in an HTTP header."""
    problem = "If the type is wrong," if kind else "It has no type, so"
    if options:
        repair = Step(f"{problem} fix the producer, and set the type.", ("resubmit", *options))
    else:
        repair = Step(f"{problem} ask the producer to send it again. Its type cannot be edited.", _SAVE, _DISCARD)
    if not kind:
        return repair
    return Step("Add a handler for the type, or add the type to ignore=, and deploy.", ("resubmit",), repair)


async def _once_steps(services: Services, source: FailedMessages, messages: Sequence[FailedMessage]) -> list[Step]:
    steps = {each.name: _completed(_OTHER, source, each) for each in messages}
    async with aclosing(source.open(messages, lock=False)) as batches:
        async for batch in batches:
            found = await gather(_once_step(services, source, each) for each in batch)
            steps |= {each.failed.name: step for each, step in zip(batch, found, strict=True)}
    return list(steps.values())


async def _once_step(services: Services, source: FailedMessages, opened: OpenMessage) -> Step:
    message, key = opened.failed, once_keys.key_of(opened)
    depends_on_key = message.reason in (Reason.UNACCOUNTED, *_DEPEND_ON_MARKER)
    found = await once_keys.marker_of(services, message.consumer, key) if key and depends_on_key else None
    marker = found[1] if found else None
    step = _completed(_once_remedy(services, opened, marker), source, message)
    if marker and message.reason == Reason.FINGERPRINT_MISMATCH and step.arguments[1] == "resubmit":
        return _after_comparing(step, marker, source, message)
    return step


def _once_remedy(services: Services, opened: OpenMessage, marker: Marker | None) -> Step:
    """Advise on a message that a `once` function has parked, from the present state of its key."""
    message, reason = opened.failed, opened.failed.reason
    is_free = marker is None and reason in (*_WAIT_FOR_OPERATOR, Reason.FINGERPRINT_MISMATCH)
    present = _RESOLVED if reason == Reason.UNCERTAIN else ""
    if marker and reason in _WAIT_FOR_OPERATOR:
        if marker.claim and marker.claim.refusal:
            return Step("The key is stopped. Resolve that first.", ("effects", "list"))
        if not marker.claim and reason == Reason.UNCERTAIN:
            return replace(_PROCESSED, present=present)
        if not marker.claim:
            free = ("effects", "resolve", marker.key, message.consumer, "--not-done", "--correct", *WHY)
            discard = Step("If the output was written, discard the copy.", ("discard",))
            advice = f"If the output is missing, free the key, so that the whole function runs again. {IRREVERSIBLE}"
            freeing = Step(advice, free, discard, takes_many=True)
            return Step("Find out whether the function's output was written.", _READ, freeing)
    if not once_resubmission.has_queue(services, message.consumer):
        return replace(once_resubmission.by_hand(services, opened), otherwise=_DISCARD, present=present)
    if is_free:
        return Step("The key is free now, so the function will run.", ("resubmit",), present=present)
    if reason in _DEPEND_ON_CODE and once_queues.accepts(services, message.consumer, opened.delivery):
        return _ACCEPTED
    return _ONCE_REMEDIES.get(reason, _OTHER)


def _remedy_for_calls(message: FailedMessage, partition: str, marker: Marker) -> Step | None:
    """Advise from the present state of a message's external calls, which may have changed since it was rejected."""
    claim, waited = marker.claim, message.reason in _WAIT_FOR_OPERATOR
    present = _RESOLVED if message.reason == Reason.UNCERTAIN else "The refusal has been lifted."
    if claim is None:
        return replace(_PROCESSED, present="A later copy was processed.") if waited else None
    if claim.refusal and claim.closed:
        return Step("An operator has closed its external calls.", ("discard",), present="The calls are closed.")
    if claim.refusal and not claim.is_final:
        return Step(REMEDIES[claim.refusal.reason].advice, ("effects", "list"))
    if claim.refusal or (claim.closed and any(each.refusal for each in marker.effects.values())):
        advice = "The provider's refusal is stored. Remove its cause and lift it, so that the call is made again."
        return Step(advice, ("effects", "lift", f"{marker.key}:{partition}", *WHY), takes_many=True)
    if waited or (message.reason == Reason.REFUSED and not claim.closed):
        return Step("Resubmit now. Completed calls are not repeated.", ("resubmit",), present=present)
    return None


def _after_comparing(renaming: Step, first: Marker | None, source: FailedMessages, message: FailedMessage) -> Step:
    """A new id doubles a copy, and discarding loses a different message. So the operator first reads the message."""
    discard = Step(
        "If it is a copy, such as a retry with a new timestamp, discard it. To accept such copies, exclude the field "
        "that differs from the fingerprint.",
        (source.command, "discard", message.name, *WHY),
    )
    comparing = Step("Find out whether it is a copy of the message that first used its id.", _READ)
    step = replace(_completed(comparing, source, message), otherwise=replace(renaming, otherwise=discard))
    if first is None:
        return step
    at, result = first.processed_at, result_of(first)
    verb, is_later = "started" if first.claim else "processed", message.since > at
    facts = f"A message with this id was {verb} at {moment(at)[:19]} UTC" + (f", with {result}." if result else ".")
    facts += f" This one {'was parked' if message.failed_at else 'arrived'} {age(at, message.since)} later." * is_later
    return replace(step, facts=facts)


async def _markers(consumer: IdempotentConsumer[Any], messages: Sequence[Sequence[Delivery]]) -> list[_Found | None]:
    """Read each message's marker. A message is given as the deliveries that it contains."""
    places = [
        [(partition_of(consumer, each), marker_id_of(consumer, each)) for each in message] for message in messages
    ]
    known = {(partition, id) for message in places for partition, id in message if partition and id}
    documents: dict[Place, Document] = {}
    for some in batched(sorted(known), MAX_DOCUMENTS_PER_READ):
        documents |= await read_across(consumer.store, some)
    markers: dict[tuple[str | None, str | None], _Found] = {}
    for (partition, id), document in documents.items():
        with suppress(IdentityMismatch, TransientFailure):
            marker = marker_in(document)
            if marker and marker.consumer == consumer.name:
                markers[partition, id] = partition, marker

    def relevant(found: Sequence[_Found | None]) -> _Found | None:
        """If the message is a batch, one committed event says nothing about the others."""
        if len(found) == 1:
            return found[0]
        return next((each for each in found if each and each[1].claim), None)

    return [relevant([markers.get(place) for place in message]) for message in places]


def _successor(services: Services, source: FailedMessages, message: FailedMessage) -> Declared | None:
    """Guess which consumer should now handle a rejected message whose original consumer was removed or renamed.

    Returns the consumer that names the message's entity in `renamed_from`, or else the one that now serves the event's
    HTTP route. Another reader of its hub is no successor: its own marker would clear an event whose work was not done.
    """
    for name, each in services.runtime.declarations.consumers.items():
        if "renamed_from" in each.options and default_name(each.key_source, each.group) == message.consumer.lstrip("/"):
            return services.consumers[name]
    readers = [each for each in services.consumers.values() if message.source == f"http/{getattr(each, 'route', None)}"]
    return readers[0] if source.command == "parked" and len(readers) == 1 else None


def _key_options(declared: Declared, message: Delivery, reason: str) -> tuple[str, ...]:
    """Return the `resubmit` options that fix a message's missing or conflicting deduplication key.

    The reason `NoStableKey` is also used for a missing partition key value or entity id, which need other options.
    """
    consumer = declared.consumer
    if not isinstance(consumer, IdempotentConsumer):
        return _BODY
    if reason != Reason.NO_STABLE_KEY:
        return identity_options(declared, message)
    deliveries = deliveries_of(declared, message)
    lookups = ((key_of, consumer.identity), (partition_of, consumer.partition))
    failing = [function for find, function in lookups if not all(find(consumer, each) for each in deliveries)]
    options = [word for function in failing for word in options_for(declared, message, function)]
    pairs = dict.fromkeys(zip(options[::2], options[1::2], strict=True))
    return tuple(word for pair in pairs for word in pair) if failing else _BODY
