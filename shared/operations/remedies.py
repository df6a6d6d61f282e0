"""Suggests what an operator should do about a failed message, based on why it failed.

The message is either in a dead-letter queue or "parked", which means that the app saved it in Table storage.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from operator import attrgetter

from ..app import Declared, Service
from ..app.declarations import default_name
from ..idempotency import (
    Delivery,
    IdempotentConsumer,
    IdentityMismatch,
    LatestStateConsumer,
    Malformed,
    Marker,
    Reason,
    TransientFailure,
)
from ..idempotency.errors import Unwanted
from ..idempotency.identity.identification import partition_of
from ..idempotency.markers.placement import marker_in
from . import once_dead_letters, once_keys, once_queues, once_resubmission
from .edits import identity_options, options_for
from .errors import InvalidRequest, ServiceUnavailable
from .failed_messages import FailedMessage, FailedMessages, peek
from .identification import deliveries_of, entity_of, key_of, marker_id_of
from .marker_events import result_of
from .pending import WHY, Step
from .prediction import retention_of
from .services import Services
from .text import age, moment

_BODY, _NEW_ID = ("--body", "FILE"), ("--new-id", "ID")
REMEDIES: Mapping[str, Step] = {
    "Malformed": Step("Fix the producer, and correct the body.", ("resubmit", *_BODY)),
    "NoStableKey": Step("Ask the producer for the missing id or partition.", ("resubmit", *_NEW_ID)),
    "IdentityMismatch": Step("Ask the producer whether the id or the body is right.", ("resubmit", *_BODY)),
    "FingerprintMismatch": Step("If it is a different message, give it its own id.", ("resubmit", *_NEW_ID)),
    "AlreadyExists": Step("Decide which of the two messages is right.", ("resubmit", *_BODY)),
    "TooLarge": Step("Ask the producer to send it in smaller parts.", ("discard",)),
    "Refused": Step("Remove the cause of the refusal.", ("resubmit",)),
    "Failed": Step("Fix the code and deploy it.", ("resubmit",)),
    "Uncertain": Step("Resolve the in-doubt call first: see `effects list`.", ("resubmit",)),
    "Unaccounted": Step("Close its calls or lift the refusal first: see `effects list`.", ("resubmit",)),
    "Blocked": Step("Resubmit the message that blocks the session first.", ("resubmit",)),
    "MaxDeliveryCountExceeded": Step("Wait for the outage to end, or fix the deployment.", ("resubmit",)),
    "TTLExpiredException": Step("Check that the app is running.", ("resubmit",)),
}
"""For each failure reason, the default advice and the subcommand of `dead-letters` or `parked` to suggest."""
_OTHER = Step("Remove the cause that the description names.", ("resubmit",))
_IGNORED = Step("This code ignores its type. Resubmitting it only removes it from the list.", ("resubmit",))
_ACCEPTED = Step(
    "This code has a handler for its type, and can parse it. Resubmit it once the code is deployed.",
    ("resubmit",),
    Step("If the handler itself rejected it, fix the producer, and correct the body.", ("resubmit", *_BODY)),
)
_IN_BULK = frozenset({"Failed", "Blocked", "MaxDeliveryCountExceeded", "TTLExpiredException"})
"""Messages with one of these reasons usually have a common cause, so one command resubmits them all."""
_MAX_CAUSE = 200
_WAIT_FOR_OPERATOR = (Reason.UNCERTAIN, Reason.UNACCOUNTED)
_DEPEND_ON_MARKER = (Reason.UNCERTAIN, Reason.FINGERPRINT_MISMATCH)
_PROCESSED = "Its work has since been recorded as done. Resubmitting it only removes it from the list."
_OUT_OF_ORDER = (
    "Later messages of its session may have been processed. Check with `explain` that it can still be applied, "
    "and discard it if not."
)


async def next_step(services: Services, source: FailedMessages, message: FailedMessage) -> Step:
    """Suggest a command for this message, or for all messages with its failure reason if they usually share a cause."""
    if source.command == "dead-letters" and (queue := once_queues.by_name(services).get(message.consumer)):
        return once_dead_letters.next_step(queue, message)
    if message.consumer in services.runtime.declarations.once:
        return await _once_step(services, source, message)
    remedy = REMEDIES.get(message.reason, _OTHER)
    advice, (action, *options) = remedy.advice, remedy.arguments
    discard = (source.command, "discard", message.name, *WHY)
    declared = services.consumers.get(message.consumer) or _successor(services, source, message)
    if declared is None:
        return Step(
            f"This app has no consumer {message.consumer}. Use `resubmit --to CONSUMER`, or discard it.", discard
        )
    if action == "discard":
        return Step(advice, discard)
    found, is_mismatch = (
        await _marker(services, source, declared, message),
        message.reason == Reason.FINGERPRINT_MISMATCH,
    )
    if found and not is_mismatch and (step := _step_for_calls(source, message, *found)):
        if "resubmit" not in step.arguments:
            return step
        advice, options = step.advice, []
    if tuple(options) == _NEW_ID and (opened := await peek(source, message)):
        options = list(_key_options(declared, opened.delivery, message.reason))
        if not options:
            return Step("Its id cannot be edited. Ask the producer to send it again.", discard)
    remedy = Step(advice, (action, *options))
    if message.reason == Reason.MALFORMED and options:
        remedy = await _routing_remedy(source, declared, message) or remedy
    step = _completed(remedy, source, declared, message)
    return _with_first_message(step, found[1] if found else None, source, message) if is_mismatch else step


def _completed(remedy: Step, source: FailedMessages, declared: Declared, message: FailedMessage) -> Step:
    """Turn a remedy, in the form of those in `REMEDIES`, into a whole command for this message."""
    advice, (action, *options) = remedy.advice, remedy.arguments
    if action == "discard":
        return Step(advice, (source.command, action, message.name, *WHY))
    if "--body" in options:
        advice += f" To get a file to edit, run `{source.command} show NAME --save-body FILE`."
    if declared.consumer.name != message.consumer:
        options += ["--to", declared.consumer.name]
    alike = ["--consumer", message.consumer, "--reason", message.reason]
    exception, end, _ = message.description.partition(";")  # Without the `;`, line 1 would also select line 12.
    if message.reason == Reason.FAILED and (cause := (exception + end)[:_MAX_CAUSE].strip()):
        alike += ["--cause", cause]
    selected: Sequence[str] = alike if message.reason in _IN_BULK and not message.gap else [message.name]
    if message.gap:
        advice += f" {_OUT_OF_ORDER}"
    if (retention := retention_of(declared.consumer)) and message.since + retention <= datetime.now(UTC):
        advice += " Its marker may have expired: check that it was not processed."
        selected = [message.name, "--beyond-retention"]
    otherwise = remedy.otherwise and _completed(remedy.otherwise, source, declared, message)
    return Step(advice, (source.command, action, *selected, *options, *WHY), otherwise)


async def _routing_remedy(source: FailedMessages, declared: Declared, message: FailedMessage) -> Step | None:
    """Advise from how the consumer routes a `Malformed` message now. Returns None if its content is at fault."""
    consumer = declared.consumer
    if not isinstance(consumer, IdempotentConsumer | LatestStateConsumer) or not (routing := consumer.routing):
        return None
    if not (opened := await peek(source, message)):
        return None
    remedy: Step | None = _IGNORED
    for delivery in deliveries_of(declared, opened.delivery):
        if delivery.rejection:
            return None
        try:
            kind = routing.type_of(delivery)
            try:
                chosen = consumer.for_delivery(delivery)
            except Malformed:
                options = options_for(declared, opened.delivery, routing.subject_from or attrgetter("subject"))
                return _type_remedy(kind, options)
            chosen.parse(delivery)
            remedy = _ACCEPTED
        except Unwanted:
            continue
        except Exception:  # noqa: BLE001 - the app's parser or selector may raise anything
            return None
    return remedy


def _type_remedy(kind: str | None, options: Sequence[str]) -> Step:
    """`options` are those of `resubmit` that change the type. There are none if it is in an HTTP header."""
    problem = "If the type is wrong," if kind else "It has no type, so"
    if options:
        repair = Step(f"{problem} fix the producer, and set the type.", ("resubmit", *options))
    else:
        repair = Step(f"{problem} ask the producer to send it again. Its type cannot be edited.", ("discard",))
    if not kind:
        return repair
    return Step("Add a handler for its type, or add the type to ignore=, and deploy.", ("resubmit",), repair)


async def _once_step(services: Services, source: FailedMessages, message: FailedMessage) -> Step:
    step = await once_resubmission.next_step(services, source, message)
    lacks_output = message.reason == Reason.UNACCOUNTED
    opened = await peek(source, message) if lacks_output or message.reason in _DEPEND_ON_MARKER else None
    if not (key := opened and once_keys.key_of(opened)):
        return step
    found = await once_keys.marker_of(services, message.consumer, key)
    marker, can_resubmit = found[1] if found else None, "resubmit" in step.arguments
    resubmit = (source.command, "resubmit", message.name, *WHY)
    if marker is None:
        advice = "Its key is free now, so the function will run."
        return Step(advice, resubmit) if can_resubmit else step
    if message.reason == Reason.FINGERPRINT_MISMATCH:
        return _with_first_message(step, marker, source, message) if can_resubmit else step
    if lacks_output and not marker.claim:
        discard = Step("If the output was written, discard the copy.", (source.command, "discard", message.name, *WHY))
        free = ("effects", "resolve", key, message.consumer, "--not-done", "--correct", *WHY)
        return Step("If the output is missing, free the key, so that the function can run again.", free, discard)
    return step if marker.claim else Step(_PROCESSED, resubmit)


def _step_for_calls(source: FailedMessages, message: FailedMessage, partition: str, marker: Marker) -> Step | None:
    """Advise from the present state of a message's external calls, which may have changed since it was rejected."""
    claim, waited = marker.claim, message.reason in _WAIT_FOR_OPERATOR
    resubmit = (source.command, "resubmit", message.name, *WHY)
    if claim is None:
        return Step(_PROCESSED, resubmit) if waited else None
    if claim.refusal and claim.closed:
        return Step("An operator has closed its external calls.", (source.command, "discard", message.name, *WHY))
    if claim.refusal and not claim.is_final:
        return Step(REMEDIES[claim.refusal.reason].advice, resubmit)
    if claim.refusal or (claim.closed and any(each.refusal for each in marker.effects.values())):
        lift = ("effects", "lift", f"{marker.key}:{partition}", *WHY)
        return Step("Remove the cause of the provider's refusal, then lift the refusal.", lift)
    if waited or (message.reason == Reason.REFUSED and not claim.closed):
        return Step("Nothing stops it any longer, so resubmit it. Completed calls are not repeated.", resubmit)
    return None


def _with_first_message(step: Step, first: Marker | None, source: FailedMessages, message: FailedMessage) -> Step:
    """Add what is known about the message that first used this id, and the step for a copy of that message."""
    otherwise = Step(
        "If it is a copy, such as a retry with a new timestamp, discard it. To accept such copies, exclude the field "
        "that differs from the fingerprint.",
        (source.command, "discard", message.name, *WHY),
    )
    if first is None:
        return replace(step, otherwise=otherwise)
    at, result = first.processed_at, result_of(first)
    verb, is_later = "started" if first.claim else "processed", message.since > at
    facts = f"A message with this id was {verb} at {moment(at)[:19]} UTC" + (f", with {result}." if result else ".")
    facts += f" This one {'was parked' if message.failed_at else 'arrived'} {age(at, message.since)} later." * is_later
    return Step(f"{facts} {step.advice}", step.arguments, otherwise)


async def _marker(
    services: Services, source: FailedMessages, declared: Declared, message: FailedMessage
) -> tuple[str, Marker] | None:
    """Read the partition and the marker of the message's id, if the advice depends on them."""
    consumer = declared.consumer
    if not isinstance(consumer, IdempotentConsumer) or not (consumer.effects or message.reason in _DEPEND_ON_MARKER):
        return None
    opened, found = await peek(source, message), []
    for delivery in deliveries_of(declared, opened.delivery) if opened else ():
        if (partition := partition_of(consumer, delivery)) and (id := marker_id_of(consumer, delivery)):
            # Errors can be ignored: this is only advice, and the `resubmit` command reads the marker again.
            with suppress(InvalidRequest, ServiceUnavailable, IdentityMismatch, TransientFailure):
                async with services.calling(Service.COSMOS):
                    document = await consumer.store.read(partition, id)
                if (marker := marker_in(document)) and marker.consumer == consumer.name:
                    if marker.claim:
                        return partition, marker
                    found.append((partition, marker))
    # If the message is a batch, one committed event says nothing about the others.
    return found[0] if opened and len(found) == 1 == len(deliveries_of(declared, opened.delivery)) else None


def _successor(services: Services, source: FailedMessages, message: FailedMessage) -> Declared | None:
    """Guess which consumer should now handle a rejected message whose original consumer was removed or renamed.

    Returns the consumer that names the message's entity in `renamed_from`, or else the one that now reads the event's
    hub or HTTP route. Returns None if there is not exactly one.
    """
    for name, each in services.runtime.declarations.consumers.items():
        if "renamed_from" in each.options and default_name(each.key_source, each.group) == message.consumer.lstrip("/"):
            return services.consumers[name]
    readers = [
        each
        for each in services.consumers.values()
        if message.source in (entity_of(each), f"http/{getattr(each, 'route', None)}")
    ]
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
