"""Tests that the Cosmos DB, Table storage and in-memory stores give the same results for random operations."""

from dataclasses import dataclass
from typing import Any
from uuid import uuid4

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from shared.idempotency import CommitConflict, Create, Delete, Operation, Replace, Upsert

from .conftest import Subject

pytestmark = pytest.mark.asyncio(loop_scope="package")

_IDS = ("a", "b", "c")
_TTL = 60
"""The TTL in seconds. The clock advances by 1 or 1000 s at a time, so real elapsed time cannot affect expiry."""


@dataclass(frozen=True)
class OperationSpec:
    """Describes one write for every store under test. It holds no ETag, because each store generates its own."""

    kind: str
    id: str
    version: int
    """An index into the ETags that the document has had (-1 is the newest). If out of range, a wrong ETag is used."""
    number: int


type Step = list[OperationSpec] | int
"""The operations of one commit, or a number of seconds to advance the clock."""

_KINDS = st.sampled_from(["create", "create for a while", "upsert", "replace", "delete"])
_SPECS = st.builds(
    OperationSpec, _KINDS, st.sampled_from(_IDS), st.sampled_from([-1, -1, -1, -2, -9]), st.integers(0, 9)
)
_STEPS = st.lists(st.one_of(st.lists(_SPECS, min_size=1, max_size=4), st.sampled_from([1, 1000])), max_size=10)


async def run_steps(subject: Subject, steps: list[Step]) -> list[Any]:
    """Run the steps, and return each commit's result and the stored documents after each step."""
    partition = uuid4().hex
    etags: dict[str, list[str]] = {id: [] for id in _IDS}
    results: list[Any] = []
    for step in steps:
        if isinstance(step, int):
            await subject.advance(step)
        else:
            try:
                await subject.store.commit(partition, [_operation(spec, etags) for spec in step])
                results.append("done")
            except CommitConflict as conflict:
                results.append((type(conflict), conflict.index))
        for id in _IDS:
            document = await subject.store.read(partition, id)
            if document and document.etag not in etags[id]:
                etags[id].append(document.etag)
            results.append({**document.body, "orderId": "same"} if document else None)
    return results


def _operation(spec: OperationSpec, etags: dict[str, list[str]]) -> Operation:
    seen = etags[spec.id]
    etag = seen[spec.version] if len(seen) >= -spec.version else '"never"'
    body = {"id": spec.id, "number": spec.number}
    match spec.kind:
        case "create":
            return Create(spec.id, body)
        case "create for a while":
            return Create(spec.id, body, _TTL)
        case "upsert":
            return Upsert(spec.id, body)
        case "replace":
            return Replace(spec.id, body, etag)
        case _:
            return Delete(spec.id, etag)


@settings(
    max_examples=40,
    deadline=None,
    database=None,
    suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow],
)
@given(steps=_STEPS)
async def test_all_stores_give_the_same_results(
    memory: Subject, cosmos: Subject, table: Subject, steps: list[Step]
) -> None:
    """Each step is either a random commit, which may use stale ETags, or an advance of the clock."""
    assert await run_steps(cosmos, steps) == await run_steps(memory, steps) == await run_steps(table, steps)
