"""Suggests what an operator should do about a failed message, based on why it failed.

The message is either in a dead-letter queue or "parked", which means that the app saved it in Table storage.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime

from ..app import Declared, Service
from ..app.declarations import default_name
from ..idempotency import Delivery, IdempotentConsumer, Reason, StoredClaim, read_claim
from . import once_resubmission
from .edits import identity_options, options_for
from .errors import InvalidRequest, ServiceUnavailable
from .failed_messages import FailedMessage, FailedMessages, peek
from .identification import deliveries_of, entity_of, key_of, marker_id_of, partition_of
from .pending import WHY, Step
from .prediction import retention_of
from .services import Services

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
_IN_BULK = frozenset({"Failed", "Blocked", "MaxDeliveryCountExceeded", "TTLExpiredException"})
"""Messages with one of these reasons usually have a common cause, so one command resubmits them all."""
_OUT_OF_ORDER = (
    "Later messages of its session may have been processed. Check with `explain` that it can still be applied, "
    "and discard it if not."
)


async def next_step(services: Services, source: FailedMessages, message: FailedMessage) -> Step:
    """Suggest a command for this message, or for all messages with its failure reason if they usually share a cause."""
    if message.consumer in services.runtime.declarations.once:
        return await once_resubmission.next_step(services, source, message)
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
    if claim := await _claim(services, source, declared, message):
        name = f"{claim.marker.key}:{claim.partition}"
        if claim.claim.closed:
            return Step("An operator has closed its external calls.", discard)
        if claim.claim.is_final:
            return Step("Remove the cause of the provider's refusal.", ("effects", "lift", name, *WHY))
    if tuple(options) == _NEW_ID and (opened := await peek(source, message)):
        options = list(_key_options(declared, opened.delivery, message.reason))
        if not options:
            return Step("Its id cannot be edited. Ask the producer to send it again.", discard)
    if "--body" in options:
        advice += f" To get a file to edit, run `{source.command} show NAME --save-body FILE`."
    if declared.consumer.name != message.consumer:
        options += ["--to", declared.consumer.name]
    alike = ("--consumer", message.consumer, "--reason", message.reason)
    selected: Sequence[str] = alike if message.reason in _IN_BULK and not message.gap else [message.name]
    if message.gap:
        advice += f" {_OUT_OF_ORDER}"
    if (retention := retention_of(declared.consumer)) and message.since + retention <= datetime.now(UTC):
        advice += " Its marker may have expired: check that it was not processed."
        selected = [message.name, "--beyond-retention"]
    return Step(advice, (source.command, action, *selected, *options, *WHY))


async def _claim(
    services: Services, source: FailedMessages, declared: Declared, message: FailedMessage
) -> StoredClaim | None:
    """Return the stored record of the external calls, such as payments, that were made for this message, or None.

    The record shows whether an external service refused a call. If so, resubmitting does not help, because the consumer
    rejects every copy of the message. The `effects list` command omits such messages, so the record is read directly.
    """
    consumer = declared.consumer
    if not isinstance(consumer, IdempotentConsumer) or not consumer.effects:
        return None
    opened = await peek(source, message)
    for delivery in deliveries_of(declared, opened.delivery) if opened else ():
        if (partition := partition_of(consumer, delivery)) and (id := marker_id_of(consumer, delivery)):
            # Errors can be ignored: this is only advice, and the `resubmit` command reads the marker again.
            with suppress(InvalidRequest, ServiceUnavailable):
                async with services.calling(Service.COSMOS):
                    if claim := await read_claim(consumer, partition, id):
                        return claim
    return None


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
