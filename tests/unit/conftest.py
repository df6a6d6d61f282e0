"""Provides the test consumers that the unit tests share."""

import pytest

from tests.counter import Bench, entity_bench


@pytest.fixture(params=[Bench, entity_bench], ids=["inbox marker", "entity as marker"])
def bench(request) -> Bench:
    """Run a test twice: with a separate marker document, and with the business document as the marker."""
    return request.param()


@pytest.fixture
def inbox() -> Bench:
    """Use only a separate marker document, for tests in which several messages add to one total."""
    return Bench()
