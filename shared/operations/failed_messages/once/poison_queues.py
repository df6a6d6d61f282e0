"""Names the poison queues of the Storage queues that `once` functions read, and words the commands for them.

A command covers a poison queue only if it names that queue.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

from ....app import SettingsError
from ....app.declarations.setting_names import resolve
from ....app.function_builders import builders_of, function_of
from ....app.once.triggers import bindings_of
from ....host_rules.app_settings import connection_name, connection_settings
from ...commands import DOCTOR, Action, Command, Filters
from ...environment.services import Services
from ...environment.sources import Kind, Source, once_sources
from ...errors import InvalidRequest
from ...next_steps import Step, or_accepting
from ...risks import Risk
from ..model import Selection
from ..sources import once_queues
from .outputs import finding_keys, repeats_outputs

_SUFFIX = "-poison"
_ONE_BY_ONE = "If a message fails again, or is no longer needed, `show` says how to correct or discard it."


@dataclass(frozen=True, slots=True)
class PoisonQueue:
    name: str
    """What operators pass to commands. It differs from `entity` only if that name has another meaning too."""
    entity: str
    source: Source
    """The queue from which the host has moved the messages."""
    reader: str | None
    """The app's function that the poison queue triggers."""
    repeats_outputs: bool = False

    @property
    def listing(self) -> Command:
        return Command(Action.LIST_MESSAGES, (), "dead-letters", filters=Filters(self.name))

    @property
    def read_by_app(self) -> str:
        return f"The function {self.reader} reads {self.entity}, so the commands do not change that queue."

    def next_step(self, preparation: Command | None = None, risks: Sequence[Risk] = ()) -> Step:
        """Advise on all of its messages.

        `preparation` is a command that shows why they failed, and `risks` are those of resubmitting them.
        """
        if self.reader:
            return Step(f"{self.read_by_app} Check that this function is running.", DOCTOR)
        advice = f"Fix the cause, which is in the app's log. Then send the messages back to {self.source.entity}."
        resubmit = replace(self.listing, action=Action.RESUBMIT)
        otherwise = finding_keys(self.listing) if self.repeats_outputs else Step(_ONE_BY_ONE, self.listing)
        step = Step(advice, resubmit, otherwise, preparation=preparation or self.listing, takes_many=True)
        return or_accepting(step, risks)


def by_name(services: Services) -> dict[str, PoisonQueue]:
    sources = [each for each in once_sources(services) if each.kind is Kind.STORAGE_QUEUE]
    if not sources:
        return {}
    taken = {*services.consumers, *services.once_functions, *services.topology.queues, *once_queues.all_names(services)}
    found: dict[str, PoisonQueue] = {}
    for source in sources:
        queue = _resolved(services, source.entity)
        if queue.endswith(_SUFFIX):  # The host gives a poison queue no poison queue of its own.
            continue
        entity = queue + _SUFFIX
        name = f"{source.function}/{entity}" if entity in taken or entity in found else entity
        reader = _reader(services, entity, source)
        found[name] = PoisonQueue(name, entity, source, reader, repeats_outputs(services, source.owner))
    return found


def of_source(services: Services, source: Source) -> PoisonQueue | None:
    return next((each for each in by_name(services).values() if each.source == source), None)


def named_in(services: Services, selection: Selection) -> PoisonQueue | None:
    """Return the poison queue that the selection names. Raises `InvalidRequest` if it names anything else too."""
    queues = by_name(services)
    named = selection.named_consumers
    if selection.consumer:
        named.add(selection.consumer)
    meant = sorted(named & queues.keys())
    if not meant:
        return None
    if len(named) > 1:
        raise InvalidRequest(
            f"A command on the poison queue {meant[0]} can select nothing else. The names of its messages begin with "
            f"`{meant[0]}:`, and --message-id selects them by identity."
        )
    return queues[meant[0]]


def _reader(services: Services, entity: str, source: Source) -> str | None:
    for function in map(function_of, builders_of(services.app)):
        for binding in bindings_of(function).values():
            if binding["type"] != "queueTrigger" or _resolved(services, binding["queueName"]) != entity:
                continue
            if _account(services, binding.get("connection")) == _account(services, source.connection):
                return str(function.get_function_name())
    return None


def _account(services: Services, connection: str | None) -> Mapping[str, str]:
    settings = services.target.settings
    return connection_settings(settings, connection_name(settings, connection or "AzureWebJobsStorage"))


def _resolved(services: Services, queue: str) -> str:
    """The host converts a queue's name to lower case. A missing setting is reported when the queue is read."""
    with suppress(SettingsError):
        return resolve(queue, services.target.settings).lower()
    return queue
