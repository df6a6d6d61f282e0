"""A message with the id and body of an earlier one, but another subject, is not a copy."""

from dataclasses import replace

import pytest

from shared.idempotency import CompletedMarkers, Duplicate, Effect, Processed, Reason, Rejected
from tests.support.counter import DAY, FIVE, delivery, kinds


def about(subject, **changes):
    return replace(delivery(), subject=subject, **changes)


@pytest.mark.parametrize("cached", [False, True])
async def test_another_subject_is_a_mismatch(bench, cached):
    consumer = bench.consumer(cache=CompletedMarkers(10, DAY.duration) if cached else None)
    assert await consumer.consume(about("Paid")) == FIVE
    other = await consumer.consume(about("Cancelled"))
    assert (other.reason, "another subject" in other.description) == (Reason.FINGERPRINT_MISMATCH, True)
    assert isinstance(await consumer.consume(about("Paid")), Duplicate)


@pytest.mark.parametrize("attempt", [1, 2])
async def test_subjects_are_compared_within_a_batch(bench, attempt):
    batch = [about(subject, attempt=attempt) for subject in ("Paid", "Cancelled", "Paid", "\ud800")]
    assert kinds(await bench.consumer().consume_all(batch)) == [Processed, Rejected, Duplicate, Rejected]
    assert kinds(await bench.consumer().consume_all(batch)) == [Duplicate, Rejected, Duplicate, Rejected]


@pytest.mark.parametrize(("first", "second"), [(None, "Paid"), ("Paid", None), ("", "Paid"), ("Paid", "")])
async def test_a_missing_subject_matches_any(bench, first, second):
    await bench.consumer().consume(about(first))
    assert isinstance(await bench.consumer().consume(about(second)), Duplicate)


async def test_the_marker_keeps_its_fingerprint_and_does_not_reveal_the_subject(inbox):
    markers = []
    for account, subject in (("1", None), ("2", "Invoice for Ada")):
        await inbox.consumer().consume(about(subject, partition_key=account))
        markers.append((await inbox.memory.read(account, f"marker-{inbox.events[-1].key}")).body["marker"])
    assert markers[0]["fingerprint"] == markers[1]["fingerprint"]
    assert (markers[1].keys() - markers[0].keys(), "Ada" in str(markers[1])) == ({"subjectDigest"}, False)


async def test_an_empty_meaning_turns_the_comparison_off_also_for_existing_markers(bench):
    await bench.consumer().consume(about("Paid"))
    consumer = bench.consumer(meaning=lambda _: ())
    assert isinstance(await consumer.consume(about("Cancelled")), Duplicate)


async def test_another_subject_is_a_mismatch_although_only_the_first_handler_has_a_meaning(bench):
    await bench.consumer(meaning=lambda _: ["EUR"]).consume(about("Paid"))
    outcome = await bench.consumer().consume(about("Shipped"), retry_budget=0)
    assert outcome.reason is Reason.FINGERPRINT_MISMATCH


@pytest.mark.parametrize("rule", [{"identity": lambda _: "order"}, {"fingerprint": lambda _: b""}])
async def test_a_consumer_with_its_own_rule_for_copies_also_compares_subjects(bench, rule):
    consumer = bench.consumer(**rule)
    await consumer.consume(about("Paid"))
    assert (await consumer.consume(about("Cancelled"))).reason is Reason.FINGERPRINT_MISMATCH


async def test_another_subject_does_not_take_over_a_claim(inbox):
    calls = []

    async def charge(key):
        calls.append(key)

    async def pay(message, work):
        await work.effect("charge", charge, request=message)
        if work.delivery.attempt == 1:
            raise KeyError

    consumer = inbox.consumer(handler=pay, effects=[Effect(name="charge")])
    with pytest.raises(KeyError):
        await consumer.consume(about("Paid"), retry_budget=0)
    assert (await consumer.consume(about("Cancelled", attempt=2))).reason is Reason.FINGERPRINT_MISMATCH
    assert (await consumer.consume(about("Paid", attempt=2)), len(calls)) == (Processed(None), 1)
