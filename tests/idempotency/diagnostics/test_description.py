"""Tests how a description is read from an exception, and from the fields that are stored beside a text."""

import pytest

from shared.idempotency import Refused
from shared.idempotency.diagnostics.description import Code, Description, description_of
from shared.idempotency.diagnostics.stored_descriptions import parsed_fields


class OutOfStock(Exception):
    def __str__(self):
        return f"Out of stock: {', '.join(self.args) or 'everything'}."


@pytest.mark.parametrize(
    ("error", "text", "code"),
    [
        (Refused(Description("Too late.", Code.OVERTAKEN)), "Too late.", Code.OVERTAKEN),
        (OutOfStock(), "Out of stock: everything.", Code.OTHER),
        (OutOfStock("tea"), "Out of stock: tea.", Code.OTHER),
    ],
)
def test_an_exception_is_described_by_its_own_text_unless_the_library_gave_it_fields(error, text, code):
    description = description_of(error)
    assert (description, description.code) == (text, code)


@pytest.mark.parametrize("stored", [None, 7, "", "[1]"])
def test_only_the_text_of_a_json_object_has_fields(stored):
    assert parsed_fields(stored) == {}
