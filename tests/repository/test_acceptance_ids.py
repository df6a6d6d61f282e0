"""Checks that acceptance test files that share a local database do not use the same order ids or SKUs."""

import re
from pathlib import Path

FILES = (Path(__file__).parents[1] / "acceptance").glob("test_*.py")
ID = re.compile(r"(?<![A-Za-z0-9-])([A-Z]{1,3}\d+)(?![A-Za-z0-9])")
"""Matches the order ids and SKUs that the acceptance tests use, such as K1 or OP7."""


def test_no_two_files_on_the_shared_stack_use_the_same_id():
    """A reused id would fail only intermittently, because which test files share a database varies between runs."""
    shared = {path.name: text for path in FILES if "Stack.running(" not in (text := path.read_text())}
    named = [(id, name) for name, text in shared.items() for id in set(ID.findall(re.sub(r"# noqa:.*", "", text)))]
    assert len(shared) > 1
    assert sorted(id for id, _ in named) == sorted({id for id, _ in named}), sorted(named)
