"""Provides the test consumers that the unit tests share."""

import pytest

from tests.support.counter import Bench, entity_bench


@pytest.fixture(params=[Bench, entity_bench], ids=["inbox marker", "entity as marker"])
def bench(request) -> Bench:
    """Return a test consumer. Each test that uses it runs twice, once for each way to detect a duplicate.

    One consumer writes a separate deduplication marker. The other relies on the id of the document that it creates.
    """
    return request.param()


@pytest.fixture
def inbox() -> Bench:
    """Return a test consumer that stores markers as separate documents, so several messages can update one document."""
    return Bench()
