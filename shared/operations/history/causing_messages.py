"""Finds the message behind an id that it has caused: an outgoing message's id, or a call's idempotency key."""

from collections.abc import Sequence

from ...idempotency.config.effects import idempotency_key
from ...idempotency.database.ids import OUTBOX_PREFIX
from ...idempotency.outbox.stored_messages import field_of
from ..environment.cosmos_queries import Stored
from ..environment.services import Services
from ..errors import Gaps
from ..message_ids import full_name, prefix_in, require_one
from ..search.markers import published_id
from ..search.resolver import searched_actions
from ..stuck_work import effects, outbox

_MAX_DOCUMENTS = 1_000
"""How many of a container's newest documents are searched for an id that a handler chose. No index has that id."""
_MAX_MATCHES = 10


async def origin_of(services: Services, id: str, gaps: Gaps) -> tuple[Sequence[Stored], str | None]:
    """Return the outbox documents that have this id, and the name of the message that published or called with it.

    The start of a generated id is enough. Raises `InvalidRequest` if the id comes from several messages.
    """
    outgoing = await gaps.collect(_outgoing(services, id, gaps))
    names = {full_name(field_of(stored.body, "key") or "", stored.partition) for stored in outgoing}
    prefix = prefix_in(id)
    if prefix and not names:
        names.update(await gaps.collect(_callers(services, prefix, gaps)))

    require_one(id, names)
    return outgoing, min(names, default=None)


async def _outgoing(services: Services, id: str, gaps: Gaps) -> list[Stored]:
    prefix = prefix_in(id)
    found: list[Stored] = []
    for container in outbox.containers(services):
        queries = services.queries(container)
        if prefix and (generated := await queries.with_prefix(OUTBOX_PREFIX + prefix, _MAX_MATCHES)):
            found += generated
            continue

        candidates = [*await queries.newest_outbox(_MAX_DOCUMENTS), *await queries.parked_outbox()]
        candidates += await queries.refused_outbox()
        chosen = {stored.id for stored in candidates if published_id(stored) == id}
        if chosen:
            found += await queries.by_id(sorted(chosen)[:_MAX_MATCHES])
        elif await queries.holds_more_than(_MAX_DOCUMENTS):
            gaps.note(
                f"Ids that handlers chose were searched in the newest {_MAX_DOCUMENTS:,} documents of {container}."
            )
    return found


async def _callers(services: Services, prefix: str, gaps: Gaps) -> list[str]:
    """A key is a hash, so it is computed for each call that is unfinished or that an operator has resolved."""
    names = await effects.by_idempotency_key(services)
    for action in await searched_actions(services, gaps):
        if "effect" in action.parameters and action.partitions:
            message_key = action.subject.partition(":")[0]
            key = idempotency_key(action.partitions[0], message_key, action.parameters["effect"])
            names[key] = action.full_name
    return [name for key, name in names.items() if key.startswith(prefix)]
