"""Reads the external calls of a timer's unfinished steps, and lifts their stored refusals."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import batched

from ...app import Service
from ...idempotency import CommitConflict, Occurrence, lift_refusal
from ...timers.record import Step
from ..audit.trail import Audit, Subject
from ..environment.cosmos_queries import Stored
from ..environment.services import Services
from ..errors import first_line, gather
from ..failed_messages.identification import marker_id_of

_IDS_IN_A_QUERY = 100
_CONCURRENT_LIFTS = 16


@dataclass(frozen=True, slots=True)
class Calls:
    """What the claims of some steps record. Each step is named by its message id."""

    made: set[str] = field(default_factory=set)
    """The steps with a call that is done or in doubt."""
    refused: dict[str, Stored] = field(default_factory=dict)
    """The claim of each step whose call the provider has declined. A retry only meets the refusal again."""
    undecided: set[str] = field(default_factory=set)
    """The steps that were stopped after a call which is in doubt or unaccounted for."""


async def calls_of(services: Services, timer: str, steps: Sequence[Step]) -> Calls:
    consumer = services.consumers[timer].consumer
    calls = Calls()
    if not consumer.effects:
        return calls

    queries = services.queries(services.runtime.declarations.consumers[timer].container.name)
    deliveries = (Occurrence(timer, step.due, step.partition).delivery() for step in steps)
    marker_ids = filter(None, (marker_id_of(consumer, delivery) for delivery in deliveries))
    for ids in batched(marker_ids, _IDS_IN_A_QUERY):
        for stored in await queries.by_id(ids):
            marker = stored.marker
            if marker is None or marker.claim is None or (marker.claim.closed and marker.claim.refusal):
                continue
            if any(call.must_be_accounted_for for call in marker.effects.values()):
                calls.made.add(marker.message_id)
            if marker.has_providers_refusal:
                calls.refused[marker.message_id] = stored
            elif marker.claim.refusal:
                calls.undecided.add(marker.message_id)
    return calls


async def lift_refusals(services: Services, timer: str, calls: Calls, audit: Audit) -> None:
    """Let the declined calls be made again. A claim that has changed since it was read is left with a warning."""
    consumer = services.consumers[timer].consumer
    claims = [(_subject_of(id, stored), stored) for id, stored in calls.refused.items()]

    async def lift(subject: Subject, stored: Stored) -> None:
        try:
            async with services.calling(Service.COSMOS):
                await lift_refusal(consumer, stored.partition, stored.id)
        except (LookupError, CommitConflict) as error:
            outcomes.failed.add(subject.name)
            audit.warn(f"The refusal of {subject.message_id} may still be stored. {first_line(error)}.")
        else:
            outcomes.succeeded.add(subject.name)

    async with audit.recording("lift", [subject for subject, _ in claims]) as outcomes:
        for some in batched(claims, _CONCURRENT_LIFTS):
            await gather(lift(*claim) for claim in some)


def _subject_of(message_id: str, claim: Stored) -> Subject:
    key = claim.marker.key if claim.marker else claim.id
    return Subject(key, message_id, [claim.partition], partitions=[claim.partition])
