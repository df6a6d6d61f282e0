"""The typed fields that hold a consumer's options match the keyword arguments of the decorators."""

import pydoc
from typing import get_type_hints, is_typeddict

import pytest

from shared.app import IdempotentApp, options
from shared.app.declarations.declared_options import DeclaredOptions

ACCEPTED = [get_type_hints(value) for value in vars(options).values() if is_typeddict(value)]


def test_each_option_has_a_field_and_each_field_an_option():
    assert get_type_hints(DeclaredOptions).keys() == {name for accepted in ACCEPTED for name in accepted}


def test_each_field_has_the_type_of_its_option():
    fields = get_type_hints(DeclaredOptions)

    differing = {name for hints in ACCEPTED for name, kind in hints.items() if kind | None != fields[name] | None}

    assert differing == {"ignore"}  # One name becomes a list.


@pytest.mark.parametrize(
    ("decorator", "accepted", "refused"),
    [
        (IdempotentApp.on_queue, "sessions", "verify"),
        (IdempotentApp.on_subscription, "ignore", "keyless"),
        (IdempotentApp.on_event_hub, "consumer_group", "caller"),
        (IdempotentApp.on_http, "respond", "subject"),
        (IdempotentApp.on_webhook, "handshake", "caller"),
        (IdempotentApp.on_timer, "max_concurrency", "subject"),
    ],
)
def test_help_lists_the_options_of_a_decorator(decorator, accepted, refused):
    text = pydoc.render_doc(decorator)

    assert all(f"{option}=" in text for option in (accepted, "container", "timeout"))
    assert f"{refused}=" not in text
