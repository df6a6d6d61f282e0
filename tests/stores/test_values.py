"""The size estimate is never too low, and a value that cannot be stored is refused with its path."""

import math
from http import HTTPMethod, HTTPStatus

import pytest
from hypothesis import example, given, settings
from pydantic import SecretStr

from shared.idempotency import Malformed
from shared.idempotency.errors import Unstorable
from shared.stores.items import as_json
from shared.stores.values import most_bytes
from tests.support.calls import python_calls
from tests.support.json_values import json_values

LEVELS = 128


def ledger(lines=20):
    return {"lines": [{"sku": "é", "quantity": 1, "weight": 0.5, "paid": True, "note": None} for _ in range(lines)]}


@settings(max_examples=40)
@given(json_values)
@example([{"": -1.2345678901234567e-300}] * 100)
@example([{"\x01" * 50: None}] * 100)
@example([{}] * 100)
@example([HTTPMethod.OPTIONS, HTTPStatus.OK, ("\x01" * 50,)])
def test_the_estimate_is_never_below_the_size(value):
    document = {"value": value}
    assert most_bytes([document], LEVELS) >= len(as_json(document).encode())


@pytest.mark.parametrize(
    ("fields", "error", "text"),
    [
        ({"quantity": 2**53 + 1}, Unstorable, "The integer at lines[7].quantity exceeds"),
        ({"quantity": -(2**53) - 1}, Unstorable, "The integer at lines[7].quantity exceeds"),
        ({"weight": math.inf}, Unstorable, "The number at lines[7].weight is not finite"),
        ({"sku": "secret\ud800"}, Malformed, "The string at lines[7].sku is not valid Unicode"),
        ({"secret\ud800": 1}, Malformed, "The string at lines[7] is not valid Unicode"),
        ({1: "one"}, TypeError, "A field name at lines[7] is not a string"),
        ({"tags": [b"secret"]}, TypeError, "The bytes at lines[7].tags[0] is not JSON serializable"),
    ],
)
def test_an_error_in_a_long_list_names_the_field_and_not_the_value(fields, error, text):
    document = ledger()
    document["lines"][7].update(fields)

    with pytest.raises(error) as raised:
        most_bytes([ledger(), None, document], LEVELS)

    assert str(raised.value).startswith(text)
    assert "secret" not in str(raised.value)


def test_the_advice_for_a_secret_does_not_store_asterisks():
    with pytest.raises(TypeError, match="Store its get_secret_value"):
        most_bytes([{"pin": SecretStr("4711")}], LEVELS)


@pytest.mark.parametrize(("fields", "levels"), [({}, 2), ({"tags": []}, 3)])
def test_the_lines_of_a_long_list_count_as_a_level(fields, levels):
    document = ledger()
    document["lines"][7].update(fields)

    assert most_bytes([document], levels)
    with pytest.raises(Unstorable, match="nested too deeply"):
        most_bytes([document], levels - 1)


def test_a_long_list_that_contains_itself_is_refused():
    document = ledger()
    for line in document["lines"]:
        line["ledger"] = document

    with pytest.raises(Unstorable, match="nested too deeply"):
        most_bytes([document], LEVELS)


def test_the_estimate_makes_no_python_call_for_each_line():
    assert python_calls(most_bytes, [ledger(200)], LEVELS) == python_calls(most_bytes, [ledger(20)], LEVELS)
