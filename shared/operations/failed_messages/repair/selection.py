"""Finds the failed messages that an operator selected, and explains a selection that is probably a slip."""

from collections.abc import Collection, Sequence
from dataclasses import replace
from itertools import chain

from ....app import SettingsError
from ....app.declarations.declarations import Trigger
from ....idempotency import Reason
from ...environment.app_code import AppCode
from ...environment.consumer_names import consumer_meant
from ...environment.services import Services, causes, is_missing_entity
from ...errors import Gaps, InvalidRequest, ServiceUnavailable, choices
from ...message_ids import require_one
from ...text import with_arguments
from ..grouping import EXACT, with_exact_cause
from ..model import FailedMessage, FailedMessages, NotFound, Selection, with_any_id
from ..once import poison_queues
from ..once.poison_messages import PoisonMessages, note_poison_queues
from ..sources import once_queues
from ..sources.dead_letters import DeadLetters

_REASONS = (*map(str, Reason), "MaxDeliveryCountExceeded", "TTLExpiredException")
"""The reasons of this library and of Service Bus. Other code can dead-letter a message with any text."""
_COMMANDS = {
    Trigger.QUEUE: "dead-letters",
    Trigger.SUBSCRIPTION: "dead-letters",
    Trigger.EVENT_HUB: "parked",
    Trigger.WEBHOOK: "parked",
}


class _UnknownConsumer(InvalidRequest):
    pass


class MissingNames(NotFound):
    def __init__(self, names: Collection[str]) -> None:
        super().__init__(f"Not found: {', '.join(sorted(names))}.")
        self.names = names


async def find_selected(
    services: Services, source: FailedMessages, selection: Selection, gaps: Gaps, *, partial: bool = False
) -> Sequence[FailedMessage]:
    """Like `source.find`, but the message id, and a name that finds nothing, can be any identifier of a message.

    The consumer can also be given as the name of its function or source.

    `partial` is for a command that only reads. It accepts the start of a key and an id that several messages have, and
    records a queue that cannot be read in `gaps`. Otherwise, a name that was not found is recorded there as an error.
    """
    if selection.cause and selection.cause.startswith(EXACT):
        candidates = await find_selected(services, source, replace(selection, cause=None), gaps, partial=partial)
        return await with_exact_cause(source, candidates, selection.cause, gaps)
    if isinstance(source, PoisonMessages):
        return await source.find(selection, gaps)
    if selection.message_id:
        return await _find_by_message_id(services, source, selection, selection.message_id, gaps, partial=partial)

    selection = _with_names_as_listed(services, source, selection)
    error_unless_ids_match = None
    try:
        found = await _find(services, source, selection, gaps, partial=partial)
    except _UnknownConsumer as error:
        if selection.consumer:
            meant = _consumer_meant(services, source, selection.consumer)
            if meant == selection.consumer:
                raise
            return await find_selected(services, source, replace(selection, consumer=meant), gaps, partial=partial)

        # An id such as `order:7` looks like the name of a message in an unknown queue.
        error_unless_ids_match = error
        names = frozenset(filter(source.is_name, selection.names))
        found = await _find(services, source, replace(selection, names=names), gaps, partial=partial) if names else ()

    # A name stays a name after its message has gone, so that a repeated command cannot select another message.
    missing = selection.names - {message.name for message in found}
    ids = sorted(name for name in missing if not source.is_name(name))
    if ids:
        matches = await _matches_by_id(source, selection, ids, gaps, partial=partial)
        if error_unless_ids_match and not all(matches.values()):
            raise error_unless_ids_match
        missing -= {id for id in ids if matches[id]}
        found = _merged(found, *matches.values())

    if not partial:
        _report_missing(missing, gaps)
    return found


async def find_listed(
    services: Services, source: FailedMessages, selection: Selection, gaps: Gaps
) -> tuple[Sequence[FailedMessage], int]:
    """Return the messages for a list, and their number, which includes those that a poison queue does not show."""
    found = await find_selected(services, source, selection, gaps, partial=True)
    if isinstance(source, DeadLetters) and not (selection.consumer or selection.names):
        await note_poison_queues(services, gaps)

    if isinstance(source, PoisonMessages) and selection == Selection(consumer=selection.consumer):
        return found, source.count
    return found, len(found)


def listing_options(source: FailedMessages) -> Sequence[str]:
    """Return the options that `list` needs to show this source's messages."""
    return ("--consumer", source.queue.name) if isinstance(source, PoisonMessages) else ()


async def with_partitions(
    source: FailedMessages, messages: Sequence[FailedMessage], gaps: Gaps
) -> Sequence[FailedMessage]:
    """Return the messages with their partitions. That can need a further role, so a failure is only noted."""
    try:
        return await source.identified(messages, gaps)
    except (InvalidRequest, ServiceUnavailable) as error:
        gaps.note_failure("The partitions and identities of the messages could not be read.", error)
        return messages


async def require_one_partition(
    source: FailedMessages, selection: Selection, messages: Sequence[FailedMessage]
) -> None:
    """Raise `InvalidRequest` if a filter by id has selected messages of several partitions, or may have."""
    if not selection.message_id or selection.names or len(messages) < 2:
        return

    found = await source.identified(messages, Gaps())
    given_up = AppCode.current().given_up
    is_unreadable = any((message.successor or message.consumer) in given_up for message in found)
    if is_unreadable or len({message.partitions for message in found if message.partitions}) > 1:
        require_one(selection.message_id, [message.name for message in found])


async def _find_by_message_id(
    services: Services, source: FailedMessages, selection: Selection, id: str, gaps: Gaps, *, partial: bool
) -> Sequence[FailedMessage]:
    """Find the messages that the selection's other filters match, and keep those with this id."""
    candidates = await find_selected(services, source, replace(selection, message_id=None), gaps, partial=partial)
    matching = await _with_id(source, candidates, id, gaps, partial=partial)

    if selection.names and not partial:
        left_out = {message.name for message in candidates} - {message.name for message in matching}
        _report_missing(left_out, gaps)
    return matching


def _with_names_as_listed(services: Services, source: FailedMessages, selection: Selection) -> Selection:
    """Spell the names of the selected messages, and the consumer beside them, as a listing does."""
    if isinstance(source, DeadLetters):
        selection = replace(selection, names=frozenset(map(source.canonical, selection.names)))

    if selection.consumer and selection.names and all(map(source.is_name, selection.names)):
        # Only the named messages are read, so a wrong consumer would find nothing and raise no error.
        selection = replace(selection, consumer=consumer_meant(services, selection.consumer, selection.named_consumers))
    return selection


async def _matches_by_id(
    source: FailedMessages, selection: Selection, ids: Sequence[str], gaps: Gaps, *, partial: bool
) -> dict[str, list[FailedMessage]]:
    """For each id, return the messages that have it and that match the selection apart from its names.

    Unless `partial` is set, an id that several messages have raises `InvalidRequest`.
    """
    candidates = await source.find(replace(selection, names=frozenset()), gaps if partial else None)
    matches = await with_any_id(source, candidates, ids, gaps, prefixes=partial)

    if not partial:
        for id in ids:
            require_one(id, [message.name for message in matches[id]])
    return matches


def _merged(*results: Sequence[FailedMessage]) -> list[FailedMessage]:
    """Return each message once, by consumer and then oldest first."""
    distinct = dict.fromkeys(chain(*results))
    return sorted(distinct, key=lambda message: (message.consumer, message.since))


async def _with_id(
    source: FailedMessages, candidates: Sequence[FailedMessage], id: str, gaps: Gaps, *, partial: bool
) -> Sequence[FailedMessage]:
    """Return every candidate with this message id or identity, or else those with this key or name.

    A change takes the copies that show the id without being opened or salvaged, and notes the other matches in `gaps`.
    """
    copies = [each for each in candidates if id in (each.message_id, *each.aliases)]
    if copies and not partial and source.command == "parked":  # Each other event would need a request of its own.
        if len(copies) < len(candidates):
            gaps.note("Selected by message id only. `parked list --message-id ID` also finds matches by identity.")
        return copies
    [matches] = (await with_any_id(source, candidates, [id], gaps, prefixes=partial)).values()
    matches = [each for each in matches if id in each.identifiers.ids] or matches
    if partial:
        return matches
    names = {each.name for each in copies}
    others = [each.name for each in matches if each.name not in names]
    if not copies:
        require_one(id, others)
        return matches
    if others:
        gaps.note(f"Left out, because {id} is not their message id: {', '.join(others)}. Select them by name.")
    return [each for each in matches if each.name in names]


def _report_missing(names: Collection[str], gaps: Gaps) -> None:
    if names:
        gaps.errors.append(MissingNames(names))


def _commands(services: Services, source: FailedMessages) -> dict[str, str | None]:
    """Return the command that lists each consumer's failed messages."""
    declarations = services.runtime.declarations
    commands = {name: _COMMANDS.get(each.trigger) for name, each in declarations.consumers.items()}
    commands |= dict.fromkeys(declarations.once, "parked")
    queues = once_queues.by_name(services) if source.command == "dead-letters" else {}
    commands |= dict.fromkeys(queues, source.command)
    return commands


def _consumer_meant(services: Services, source: FailedMessages, name: str) -> str:
    own = [consumer for consumer, command in _commands(services, source).items() if command == source.command]
    meant = consumer_meant(services, name, own)
    return consumer_meant(services, name) if meant == name else meant


async def _find(
    services: Services, source: FailedMessages, selection: Selection, gaps: Gaps, *, partial: bool
) -> Sequence[FailedMessage]:
    """Call `source.find`, and tell the operator if the selection has the wrong consumer, command or reason.

    Raises `_UnknownConsumer` if the search fails for a name that the app does not know. A usual reason in the wrong
    case is corrected if `partial` is set, and raises `InvalidRequest` otherwise.
    """
    commands = _commands(services, source)
    other_names = once_queues.all_names(services) if source.command == "dead-letters" else set()
    unknown = _unknown_consumers(services, source, selection, known={*commands, *other_names})

    try:
        found = await source.find(selection, gaps if partial and not unknown else None)
    except InvalidRequest as error:
        if not (unknown and _may_be_caused_by_unknown_name(services, error)):
            raise
        valid = choices(sorted(name for name, command in commands.items() if command == source.command))
        raise _UnknownConsumer(_unknown_consumer(unknown[0], valid, error)) from error

    poison_notes = _poison_queue_notes(services, selection.consumer)
    for note in poison_notes:
        gaps.note(note)
    if found or gaps.errors:
        return found

    consumer = selection.consumer or ""
    right_command = None if selection.consumer in other_names else commands.get(consumer)
    if right_command and right_command != source.command:
        gaps.note(_other_command_note(consumer, right_command, has_poison_queue=bool(poison_notes)))

    if selection.reason and selection.reason not in _REASONS:
        usual = _usual_spelling(selection.reason)
        if usual and partial:
            return await _find(services, source, replace(selection, reason=usual), gaps, partial=partial)
        if usual:  # The app may have its own reason with this spelling, whose messages a script removes.
            raise InvalidRequest(f"No message has the reason {selection.reason!r}. Did you mean {usual}?")
        gaps.note(f"No message has the reason {selection.reason!r}. The usual ones are: {', '.join(_REASONS)}.")
    return found


def _unknown_consumers(services: Services, source: FailedMessages, selection: Selection, known: set[str]) -> list[str]:
    """Return the selected consumers that are neither `known` nor, for dead letters, an entity in the topology."""
    named = {selection.consumer} if selection.consumer else selection.named_consumers

    entities = set[str]()
    if source.command == "dead-letters":
        entities.update(services.topology.queues)
        for name, topic in services.topology.topics.items():
            entities.update(f"{name}/{subscription}" for subscription in topic.subscriptions)

    return sorted(name for name in named - known if name and name.lstrip("/") not in entities)


def _may_be_caused_by_unknown_name(services: Services, error: InvalidRequest) -> bool:
    if not error.__cause__ or is_missing_entity(error):
        return True

    # An app whose `once` functions name their own connections need not have the default one.
    lacks_setting = any(isinstance(cause, SettingsError) for cause in causes(error))
    return lacks_setting and bool(services.once_functions)


def _poison_queue_notes(services: Services, consumer: str | None) -> list[str]:
    """Return a note with the command that lists it for each poison queue of this consumer."""
    queues = [queue for queue in poison_queues.by_name(services).values() if queue.source.owner == consumer]
    text = f"The host moves a message on which {consumer} keeps failing to a poison queue."
    return [with_arguments(text, queue.listing.arguments) for queue in queues]


def _other_command_note(consumer: str, command: str, *, has_poison_queue: bool) -> str:
    kind = "parked" if command == "parked" else "dead-lettered"
    which = "rejected" if has_poison_queue else "failed"
    return f"The {which} messages of {consumer} are {kind}. The command `{command} list` shows them."


def _usual_spelling(reason: str) -> str | None:
    """Return the usual reason that differs from this one only in case."""
    return next((usual for usual in _REASONS if usual.casefold() == reason.casefold()), None)


def _unknown_consumer(name: str, valid: str, error: InvalidRequest) -> str:
    text = f"Unknown consumer {name!r}. {valid}"
    # A name that is not in the app may be a queue that the app no longer reads, so Service Bus was asked for it.
    return f"{text} No queue or subscription with that name can be read either." if error.__cause__ else text
