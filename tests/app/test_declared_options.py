"""The typed fields that hold a consumer's options match the keyword arguments of the decorators."""

from typing import get_type_hints, is_typeddict

from shared.app import options
from shared.app.declared_options import DeclaredOptions

ACCEPTED = [get_type_hints(value) for value in vars(options).values() if is_typeddict(value)]


def test_each_option_has_a_field_and_each_field_an_option():
    assert get_type_hints(DeclaredOptions).keys() == {name for accepted in ACCEPTED for name in accepted}


def test_each_field_has_the_type_of_its_option():
    fields = get_type_hints(DeclaredOptions)

    differing = {name for hints in ACCEPTED for name, kind in hints.items() if kind | None != fields[name] | None}

    assert differing == {"ignore"}  # One name becomes a list.
