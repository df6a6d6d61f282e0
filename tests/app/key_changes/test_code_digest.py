"""Tests the digests that topology.json records. They must be the same under every version of Python."""

import ast

import pytest

from shared.app.key_changes.code_digest import code_digest, old_digest
from shared.app.key_changes.syntax_text import syntax_text

from .key_functions import FUNCTIONS

DIGESTS = {
    "plain": "61d88cdbeae7",
    "other quotes inside": "92b764d62385",
    "same quotes inside": "022e0956145e",
    "nested f-strings": "df00f101b46f",
    "format spec": "d48f88fab7cb",
    "empty format spec": "8448d7e83733",
    "nested format spec": "b611239196f7",
    "escape in a format spec": "bf8b014f7907",
    "conversions": "fb1992770803",
    "equals sign": "9fe9ff6c8b3b",
    "joined literals": "b39429239cdb",
    "backslash inside": "80787c973c13",
    "numbers": "137b0be41095",
    "new character": "9c46ec0763f9",
    "new character in a constant": "59aa58d8e26d",
    "new character in a closure": "9b0f2ebf87a9",
    "comprehensions": "e35f860b8d6e",
    "constant": "3103d3c91047",
    "classes": "f9b6a032cc5b",
    "standard function": "18e64bc344df",
    "built-in method": "ca1adb2a07be",
    "partial": "45bf92a0c809",
    "defaults": "ca02c06adb4b",
    "type parameters": "54c8a98c8c29",
    "statements": "d8cf3f414bcb",
    "local annotation": "944c251a0dc6",
    "cached": "98b299fff1a5",
    "first on its line": "46fb6ff5ed05",
    "second on its line": "43fb7fa2ad64",
    "third on its line": "c9ed182ba539",
    "returns a lambda": "12b336094466",
    "conditional first": "006d997fb1e9",
    "or second": "03def9fba514",
    "tuple": "29299e9f0a6e",
}
"""Users have committed such digests. If one changes, their unchanged apps fail `topology --check`."""


@pytest.mark.parametrize("name", FUNCTIONS)
def test_a_digest_does_not_depend_on_the_version_of_python(name):
    assert code_digest(FUNCTIONS[name]) == DIGESTS[name]


def test_an_old_digest_is_still_the_one_that_this_python_recorded():
    """The first is that of Python 3.13.0, and the second that of releases which choose other quotes."""
    keeps_quotes = ast.unparse(ast.parse("f'{m['id']}'")) == "f'{m['id']}'"
    assert old_digest(FUNCTIONS["other quotes inside"]) == ("1958bf31" if keeps_quotes else "e753a902")


DIFFERENT = [
    "1", "1.0", "True", "'1'", "b'1'", "0", "False", "''", "None", "'None'", "...", "()", "[]", "a", "'a'",
    "a[1:]", "a[:1]", "a[::1]", "a[0:]", "a[:]", "{**a}", "{None: a}", "a(b)", "a(*b)", "a(**b)", "a(b=b)",
    "f'{a}'", "f'{a!r}'", "f'{a=}'", "f'{a:>8}'", "f'{a:<8}'", "f'{a:{b}}'", "f'{a:b}'", "f'{a}{b}'", "f'{a} {b}'",
    "f'{a}b'", "f'b{a}'", "a + b", "a - b", "b + a", "lambda a: a", "lambda *a: a", "lambda *, a=1, b: a",
    "lambda *, a, b=1: a",
]  # fmt: skip


def test_different_expressions_have_different_texts():
    assert len({syntax_text(ast.parse(each)) for each in DIFFERENT}) == len(DIFFERENT)


@pytest.mark.parametrize("source", ["import json", "from json import loads"])
def test_the_field_that_python_3_15_adds_to_an_import_changes_no_text(source, monkeypatch):
    (statement,) = ast.parse(source).body
    expected = syntax_text(statement)

    monkeypatch.setattr(type(statement), "_fields", (*statement._fields, "is_lazy"))
    statement.is_lazy = 0
    assert syntax_text(statement) == expected
