"""Keeps a repair from harming the other apps that read the same namespace."""

from collections.abc import Mapping, Sequence

from ....app import Declared, Service
from ....app.declarations.declarations import default_name
from ....transports.event_hubs import StreamConsumer
from ....transports.service_bus import SubscriptionConsumer
from ...environment.services import Services
from ...environment.sources import consumer_sources, once_sources
from ...errors import Gaps
from ...project.entity_uses import deployed_name, entity_uses, is_existing_namespace, is_read
from ..model import FailedMessages
from ..sources import once_queues

_EVERY_READER = "*"
_UNLISTED = "any reader in the existing namespace that topology.json does not list"

type Readers = Mapping[str, Sequence[str | None]]
"""For each reader, the subjects that its rules select. A reader without any may get every message."""


def may_belong_to_others(services: Services, source: FailedMessages, consumer: str) -> bool:
    """Whether the messages listed under `consumer` are dead letters of an entity that the app does not read."""
    if source.command != "dead-letters" or consumer in services.consumers or consumer in once_queues.by_name(services):
        return False
    return not is_read(services, consumer.lstrip("/"))


def unprotected_readers(services: Services, declared: Declared) -> Readers:
    """Return the other readers of the consumer's topic or hub that may take a copy for a new message."""
    match declared:
        case SubscriptionConsumer(topic=entity):
            service = Service.SERVICE_BUS
            topic = services.topology.topics[entity]
            listed = {name: subscription.selected_subjects for name, subscription in topic.subscriptions.items()}
            skipping = topic.readers_that_skip_copies or ()
        case StreamConsumer(hub=entity):
            service = Service.EVENT_HUBS
            hub = services.topology.event_hub(entity)
            listed = {name: () for name in hub.consumer_groups if name != "$Default"}  # Every hub has that group.
            skipping = hub.readers_that_skip_copies or ()
        case _:
            return {}
    if _EVERY_READER in skipping:
        return {}

    def path_of(reader: str) -> str:
        return deployed_name(services, f"{entity}/{reader}")

    prefix = f"{deployed_name(services, entity)}/"
    uses = [use for use in entity_uses(services.app or services.runtime.declarations) if use.service is service]
    paths = [deployed_name(services, use.path) for use in uses if use.reads]
    readers: dict[str, Sequence[str | None]] = {path: () for path in paths if path.startswith(prefix)}
    readers |= {path_of(name): subjects for name, subjects in listed.items()}
    if is_existing_namespace(services, service):
        readers[_UNLISTED] = ()

    protected = _protected_readers(services) | set(map(path_of, skipping))
    return {name: subjects for name, subjects in readers.items() if name not in protected}


def _protected_readers(services: Services) -> set[str]:
    """Return the paths that the app's consumers and `once` functions read, or read before a rename."""
    paths = [source.path for source in (*consumer_sources(services), *once_sources(services))]
    paths += [default_name(*consumer.key_entity) for consumer in services.runtime.declarations.consumers.values()]
    return {deployed_name(services, path) for path in paths}


def risk_for_readers(readers: Readers, subject: str | None) -> str:
    """Name those of the `unprotected_readers` that get a copy with this subject."""
    reached = sorted(name for name, subjects in readers.items() if not subjects or subject in subjects)
    if not reached:
        return ""
    return (
        f"The copy also reaches {' and '.join(reached)}, which may apply it again. If a reader skips ids that start "
        "with `resubmitted-`, list it under `readersThatSkipCopies` in topology.json."
    )


def note_other_readers(declared: Declared | None, gaps: Gaps) -> None:
    """Say if the copies for this consumer also reach other readers. topology.json need not list those."""
    match declared:
        case SubscriptionConsumer(topic=topic):
            readers = f"subscription of the topic {topic}"
        case StreamConsumer(hub=hub):
            readers = f"consumer group of the hub {hub}"
        case _:
            return

    rule = "A reader without this library must skip ids that start with `resubmitted-`."
    gaps.note(f"Copies reach every {readers}. {rule}")
