"""Claims that nobody has confirmed: what became of their effects is found out.

A message that comes again sees to its claim by itself. These are for the others: of a worker that died with the last
delivery, or whose message lies in the dead letters. Nothing is performed here, so overlapping runs are harmless, and a
message that comes back at the same time wins by the etag.
"""

import asyncio
from collections.abc import Iterable

from ..clock import Clock, until_done
from ..config import ConsumerConfig, passed
from ..errors import CommitConflict, Rejection, TransientFailure
from ..hooks import ClaimLeft
from ..markers.marker import FIELD
from ..store import ClaimStore, Store
from .declaration import CannotSay, Done, Effect, effect_of, idempotency_key, uncertain, with_result
from .resolution import resolve
from .stored_claims import EXPIRING_SCHEMA, StoredClaim, listed_claims

__all__ = ["reconcile", "resolve"]

_MOST_UPDATES = 1_000
"""Claims that one run updates. Claims that need no update do not count, so every run gets further."""


async def reconcile[M](store: ClaimStore, consumers: Iterable[ConsumerConfig[M]]) -> None:
    """Look up the in-doubt calls of a container's expired claims, and report each claim as `ClaimLeft`.

    `consumers` keep their markers in `store`. Raises `TransientFailure` if the store is unavailable. Unexpected
    exceptions from look-ups are raised at the end, as an `ExceptionGroup`.
    """
    by_name = {config.name: config for config in consumers}
    if not by_name:
        return
    updates, silent, bugs = 0, set[Effect](), list[Exception]()
    async for left in listed_claims(store, max(map(passed, by_name.values()))):
        config = by_name.get(left.marker.consumer)
        if config and not left.claim.is_live(passed(config)):
            updates += await _see_to(store, config, left, silent, bugs)
            if updates >= _MOST_UPDATES:
                break
    if bugs:
        raise ExceptionGroup("Some claims could not be reconciled.", bugs)


async def _see_to[M](
    store: Store, config: ConsumerConfig[M], left: StoredClaim, silent: set[Effect], bugs: list[Exception]
) -> bool:
    """Find out what can be found out, write it down, and tell what is left. Returns whether the claim was updated.

    `silent`: effects whose other side does not answer; it is asked again in the next run.
    """
    marker, effects, refusal = left.marker, dict(left.marker.effects), left.claim.refusal
    transient: tuple[type[Exception], ...] = (TransientFailure, *config.transient)
    for step, record in marker.effects.items():
        effect, key = effect_of(config.effects, step, record), idempotency_key(left.partition, marker.key, step)
        if not record.in_doubt or left.claim.refusal or effect in silent:
            continue
        try:
            if found := await _ask(effect, key, config.clock):
                effects[step] = with_result(effects, step, found.result)
            else:
                del effects[step]
        except (CannotSay, Rejection):
            if not (effect and effect.is_honoured(record, config.clock.now(), config.claims.skew)):
                refusal = refusal or uncertain(step, record, key)
        except transient:
            silent.update({effect} if effect else ())
        except Exception as error:  # noqa: BLE001 - raised when the others have been seen to
            bugs.append(error)
    may_expire = left.document.body[FIELD].get("schema") == EXPIRING_SCHEMA and any(e.done for e in effects.values())
    needs_update = may_expire or (effects, refusal) != (marker.effects, left.claim.refusal)
    if needs_update:
        try:
            await left.rewrite(store, effects, refusal)
        except (CommitConflict, TransientFailure):
            return False  # its message has come back, or the next run finds out again
        except Rejection as error:
            bugs.append(error)
    config.hook(
        ClaimLeft(
            consumer=marker.consumer,
            source=marker.source,
            message_id=marker.message_id,
            key=marker.key,
            seconds=(config.clock.now() - left.claim.until).total_seconds(),
            needs_a_person=refusal is not None or any(record.invalid for record in effects.values()),
        )
    )
    return needs_update


async def _ask(effect: Effect | None, key: str, clock: Clock) -> Done | None:
    """Raises `CannotSay` where nobody can be asked, and `TransientFailure` when nobody answers now."""
    if effect is None or effect.look_up is None:
        raise CannotSay
    asking = asyncio.ensure_future(effect.look_up(key))
    try:
        await until_done(asking, clock.sleep(effect.deadline.total_seconds()))
        if not asking.done():
            raise TransientFailure(f"The look-up of effect {effect.name} timed out.")
        return asking.result()
    finally:
        asking.cancel()
