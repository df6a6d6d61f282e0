"""A read and a write each copy a document in full, and a long list costs no Python call for each line."""

import gc
import json
import weakref
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from types import MappingProxyType

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from shared.idempotency import UnitOfWork
from shared.idempotency.documents.copies import body_of, handlers_copy
from shared.stores.memory import MemoryStore
from tests.support.calls import python_calls
from tests.support.json_values import json_values


def ledger(lines):
    return {"id": "ledger", "lines": [{"sku": f"sku-{number}", "quantity": 1} for number in range(lines)]}


def staged_copy(document):
    return body_of(document, None)[1]


def containers_in(value):
    """Return the `id()` of each dict and list."""
    if not isinstance(value, dict | list):
        return set()
    parts = value.values() if isinstance(value, dict) else value
    return {id(value)}.union(*map(containers_in, parts))


@pytest.mark.parametrize("copy", [handlers_copy, staged_copy])
@settings(max_examples=40)
@given(value=json_values, position=st.integers(0, 19))
def test_a_copy_has_the_same_text_and_shares_no_part(copy, value, position):
    document = ledger(20) | {"value": value}
    document["lines"][position]["value"] = value

    copied = copy(document)

    assert json.dumps(copied) == json.dumps(document)
    assert containers_in(copied).isdisjoint(containers_in(document))


@pytest.mark.parametrize(
    ("line", "written"),
    [
        ({"price": Decimal("1.50")}, {"price": "1.50"}),
        ({"due": date(2027, 1, 5)}, {"due": "2027-01-05"}),
        ({"tags": ("new",)}, {"tags": ["new"]}),
        (MappingProxyType({"price": Decimal(2)}), {"price": "2"}),
        (None, None),
    ],
)
def test_the_last_line_of_a_long_list_is_converted(line, written):
    document = ledger(20)
    document["lines"].append(line)
    assert staged_copy(document)["lines"] == [*ledger(20)["lines"], written]


def test_a_write_makes_no_python_call_for_each_line():
    assert python_calls(staged_copy, ledger(200)) == python_calls(staged_copy, ledger(20))


@pytest.mark.skipif(gc.is_tracked({"quantity": 1}), reason="This Python's garbage collector tracks every dict.")
def test_a_read_makes_no_python_call_for_each_line():
    assert python_calls(handlers_copy, ledger(200)) == python_calls(handlers_copy, ledger(20))


@dataclass
class Note:
    id: str = "note"


def test_a_run_that_has_ended_keeps_none_of_the_handlers_objects():
    work = UnitOfWork(MemoryStore("account"), "a")
    note = Note()
    work.create(note)
    reference = weakref.ref(note)
    del note

    work.close()

    assert reference() is None
