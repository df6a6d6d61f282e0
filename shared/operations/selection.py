"""Finds the failed messages that an operator selected, and explains a selection that is probably a slip."""

from collections.abc import Sequence

from azure.servicebus.exceptions import MessagingEntityNotFoundError, ServiceBusAuthenticationError

from ..app import SettingsError
from ..app.declarations import Trigger
from ..idempotency import Reason
from . import once_queues
from .errors import Gaps, InvalidRequest, choices
from .failed_messages import FailedMessage, FailedMessages, Selection
from .services import Services, causes

_REASONS = (*map(str, Reason), "MaxDeliveryCountExceeded", "TTLExpiredException")
"""The reasons of this library and of Service Bus. Other code can dead-letter a message with any text."""
_COMMANDS = {
    Trigger.QUEUE: "dead-letters",
    Trigger.SUBSCRIPTION: "dead-letters",
    Trigger.EVENT_HUB: "parked",
    Trigger.WEBHOOK: "parked",
}


async def find_selected(
    services: Services, source: FailedMessages, selection: Selection, gaps: Gaps, *, partial: bool = False
) -> Sequence[FailedMessage]:
    """Like `source.find`. With `partial`, a queue that cannot be read is recorded in `gaps` instead of raised."""
    declarations = services.runtime.declarations
    commands = {name: _COMMANDS.get(each.trigger) for name, each in declarations.consumers.items()}
    commands |= dict.fromkeys(declarations.once, "parked")
    queues = once_queues.by_name(services) if source.command == "dead-letters" else {}
    commands |= dict.fromkeys(queues, source.command)
    other_names = {name for each in queues.values() for name in once_queues.other_names(services, each)}
    named = {selection.consumer} if selection.consumer else {name.rpartition(":")[0] for name in selection.names}
    subscriptions = (
        f"{name}/{each}" for name, topic in services.topology.topics.items() for each in topic.subscriptions
    )
    entities = {*services.topology.queues, *subscriptions} if source.command == "dead-letters" else ()
    unknown = sorted(name for name in named - {"", *commands, *other_names} if name.lstrip("/") not in entities)
    try:
        found = await source.find(selection, gaps if partial and not unknown else None)
    except InvalidRequest as error:
        # An app whose `once` functions name their own connections need not have the default one.
        has_no_default = bool(declarations.once) and any(isinstance(each, SettingsError) for each in causes(error))
        if not unknown or (error.__cause__ and not _is_missing_entity(error) and not has_no_default):
            raise
        valid = choices(sorted(name for name, command in commands.items() if command == source.command))
        raise InvalidRequest(_unknown_consumer(services, unknown[0], valid, error)) from error
    if found or gaps.errors:
        return found
    command = None if selection.consumer in other_names else commands.get(selection.consumer or "")
    if command and command != source.command:
        gaps.note(f"`{command} list` shows the failed messages of {selection.consumer}.")
    if (reason := selection.reason) and reason not in _REASONS:
        text = f"No message has the reason {reason!r}. Reasons are case-sensitive. The usual ones are: "
        text += f"{', '.join(_REASONS)}."
        if reason.casefold() in map(str.casefold, _REASONS):
            raise InvalidRequest(text)
        gaps.note(text)
    return found


def _is_missing_entity(error: InvalidRequest) -> bool:
    """Service Bus reports a missing entity as an authentication error to a client that opens a link to it."""
    return isinstance(error.__cause__, MessagingEntityNotFoundError | ServiceBusAuthenticationError)


def _unknown_consumer(services: Services, name: str, valid: str, error: InvalidRequest) -> str:
    for each in services.runtime.declarations.consumers.values():
        if each.function_name == name:
            return f"{name!r} is the name of a function. Its consumer is named {each.name!r}. {valid}"
    text = f"Unknown consumer {name!r}. {valid}"
    # A name that is not in the app may be a queue that the app no longer reads, so Service Bus was asked for it.
    return f"{text} No queue or subscription with that name can be read either." if error.__cause__ else text
