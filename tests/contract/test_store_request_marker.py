"""Tests the request marker on every store."""

import asyncio
from dataclasses import replace

import pytest

from shared.idempotency import Duplicate, Processed
from shared.idempotency.outcome import DuplicateOfOtherCaller
from tests.support.counter import Bench, delivery, kinds

pytestmark = pytest.mark.asyncio(loop_scope="package")


def post(subject, function_key, needs_request_marker=lambda _: True):
    consumer = Bench().consumer(
        store=subject.store, partition=lambda _: subject.partition, needs_request_marker=needs_request_marker
    )
    return consumer.consume(replace(delivery(), source=f"http/deposits/{function_key}"))


async def test_one_of_three_function_keys_commits_a_request(subject):
    outcomes = await asyncio.gather(*(post(subject, key) for key in ("one", "two", "three")))

    assert kinds(outcomes).count(Processed) == 1
    assert kinds(outcomes).count(DuplicateOfOtherCaller) == 2
    assert sorted(found.id for found in await subject.store.find(subject.partition, {}, limit=9)) == [
        "account",
        "entry-5",
    ]


async def test_a_marker_from_before_request_markers_makes_a_retry_a_duplicate(subject):
    await post(subject, "one", needs_request_marker=None)

    retry = await post(subject, "one")
    assert (type(retry), retry.result) == (Duplicate, {"total": 5})
