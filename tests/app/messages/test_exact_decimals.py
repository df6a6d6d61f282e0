"""A number's text is part of stored keys, so it is always the text that `Decimal` gives."""

from decimal import Decimal

import pytest

from shared.app.messages.exact_decimals import Number


@pytest.mark.parametrize(
    "text", ["19.90", "-0.0", "0.000001", "0.0000001", "-0.0000000", "10.0000001", "1e3", "1.50E2", "1.5e-3"]
)
def test_a_number_has_the_text_of_its_decimal(text):
    assert str(Number.parse(text)) == str(Decimal(text))
