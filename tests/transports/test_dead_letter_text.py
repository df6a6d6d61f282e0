"""A dead letter's description carries its code and its summary."""

import pytest

from shared.idempotency.diagnostics.description import Code, Description
from shared.idempotency.ordering.versions import LATE_ZERO
from shared.transports.dead_letter_text import from_dead_letter, to_dead_letter

FIELDS = ' [idempotency {"code":"LateVersionZero"}]'
DEFAULT_FIELDS = ' [idempotency {"code":"Other"}]'


def test_a_handlers_own_text_is_stored_unchanged():
    assert to_dead_letter("Refused", "The account is closed.") == "The account is closed."


@pytest.mark.parametrize(
    "text", [LATE_ZERO, f"No.{FIELDS}", f"No.{DEFAULT_FIELDS}", "No. Fix the cause, then resubmit.", ""]
)
def test_a_handlers_text_is_never_taken_for_the_librarys(text):
    read = from_dead_letter("Refused", to_dead_letter("Refused", text))
    assert (read, read.summary, read.code) == (text, text, Code.OTHER)


def test_a_long_text_is_truncated_and_keeps_its_fields():
    stored = to_dead_letter("Unaccounted", Description("é" * 5000, Code.OVERTAKEN, summary=f"Quotes{FIELDS}"))
    read = from_dead_letter("Unaccounted", stored)

    assert 4090 < len(stored.encode()) <= 4096
    assert (set(read), read.summary, read.code) == ({"é"}, f"Quotes{FIELDS}", Code.OVERTAKEN)


def test_a_summary_that_is_too_long_to_store_is_replaced_by_the_text():
    stored = to_dead_letter("Unaccounted", Description("Short.", Code.OVERTAKEN, summary="x" * 5000))
    read = from_dead_letter("Unaccounted", stored)
    assert (read.summary, read.code) == ("Short.", Code.OVERTAKEN)


def test_a_code_of_a_later_release_gets_no_special_treatment():
    read = from_dead_letter("Refused", f'{LATE_ZERO} [idempotency {{"code":"Later","more":1}}]')
    assert (read, read.code) == (LATE_ZERO, Code.OTHER)


@pytest.mark.parametrize(
    ("reason", "stored"),
    [
        ("AnotherTool", f"No.{FIELDS}"),
        ("Refused", "No. [idempotency {]"),
        ("Refused", "No. [idempotency [1]]"),
        ("Refused", 'No. [idempotency {"code":7}]'),
        ("Refused", 'No. [idempotency {"code":""}]'),
        ("Refused", 'No. [idempotency {"code":"LateVersionZero"}.'),
        ("Refused", '{"code":"LateVersionZero"}]'),
    ],
)
def test_a_description_that_the_library_did_not_write_is_shown_whole(reason, stored):
    read = from_dead_letter(reason, stored)
    assert (read, read.code) == (stored, Code.OTHER)
