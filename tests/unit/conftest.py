"""Provides the test consumers that the unit tests share."""

import pytest

from tests.counter import Bench, entity_bench


@pytest.fixture(params=[Bench, entity_bench], ids=["inbox marker", "entity as marker"])
def bench(request) -> Bench:
    """Run a test twice: duplicates are detected first by a marker document, then by the business document's id."""
    return request.param()


@pytest.fixture
def inbox() -> Bench:
    """Return a test consumer with one deduplication marker per message, so several messages can update one total."""
    return Bench()
