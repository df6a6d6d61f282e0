"""Bugs to plant in the library, each with the violation that the oracle must report."""

from dataclasses import replace

from shared.idempotency import Claims, IdempotentConsumer, InboxMarker, Upsert
from shared.idempotency.config.effects import idempotency_key
from shared.idempotency.documents.staging import Documents
from shared.idempotency.effects.claiming import Claiming
from shared.idempotency.effects.scope import EffectScope
from shared.idempotency.effects.steps import Steps
from shared.idempotency.markers.claims import Claim
from shared.relay.relay import OutboxRelay


def _upsert_ignores_the_read(_, work, document):
    work._stage(document["id"], Upsert(document["id"], document))


def _reads_are_not_guarded(*_):
    return None


def _items_share_an_idempotency_key(_, steps, step):
    return idempotency_key(steps._message.partition, steps._message.key.digest, step.partition("[")[0])


def _every_key_is_honoured(*_):
    return True


def _a_takeover_forgets_the_steps(original, steps, marker):
    original(steps, replace(marker, effects={}))


def _a_takeover_ignores_clock_skew(original, stored):
    claim = original(stored)
    return replace(claim, until=claim.until - Claims().skew)


async def _effects_outlive_the_handler(*_):
    return None


async def _unused_results_are_committed(original, claiming):
    await original(claiming)
    return set()


async def _a_rejection_ignores_calls(_, claiming, cause):
    await claiming.release()
    return cause


def _claims_expire(original, placement, *arguments):
    marker, *others = original(placement, *arguments)
    return [replace(marker, ttl=placement.retention.seconds), *others]


async def _a_batch_runs_backwards(original, consumer, deliveries, **options):
    return await original(consumer, deliveries[::-1], **options)


async def _the_relay_sends_backwards(original, relay, entries, **options):
    for entry in entries[::-1]:
        await original(relay, [entry], **options)


PLANTED = [
    (_upsert_ignores_the_read, Documents, "upsert", "lost update"),
    (_reads_are_not_guarded, Documents, "_guard", "not serial"),
    (_items_share_an_idempotency_key, Steps, "key", "skipped call"),
    (_every_key_is_honoured, Steps, "is_honoured", "called twice"),
    (_a_takeover_forgets_the_steps, Steps, "adopt", "called twice"),
    (_a_takeover_ignores_clock_skew, Claim, "from_json", "called twice"),
    (_effects_outlive_the_handler, EffectScope, "__aexit__", "outlived its handler"),
    (_unused_results_are_committed, Claiming, "_unused_results", "forgotten call"),
    (_a_rejection_ignores_calls, Claiming, "rejected", "harmless rejection"),
    (_claims_expire, InboxMarker, "with_marker", "forgotten call"),
    (_a_batch_runs_backwards, IdempotentConsumer, "consume_all", "batch out of order"),
    (_the_relay_sends_backwards, OutboxRelay, "relay", "sent out of order"),
]
"""The bug, which receives the original method first; the class and method that it replaces; the violation."""
