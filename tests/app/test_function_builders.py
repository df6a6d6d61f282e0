"""A Functions SDK that keeps an app's functions elsewhere is an error, never an app without functions."""

import re
from pathlib import Path

import azure.functions as func
import pytest
from azure.functions.decorators.function_app import DecoratorApi, Function

import shared
from shared.app import DeclarationError, Declarations, IdempotentApp, IdempotentBlueprint, declarations_of
from shared.app.checks.routes_and_schedules import host_problems
from shared.app.declarations.discovery import connect_once
from shared.app.declarations.setting_names import binding_settings
from shared.app.function_builders import builders_of
from shared.cli.dev_functions import declaring
from shared.operations.project.plain_functions import plain_bindings

READERS = [binding_settings, plain_bindings, connect_once, lambda app: host_problems(app, {})]


def mail(message): ...


@pytest.fixture
def app():
    app = IdempotentApp()
    app.queue_trigger("message", "%Mails%", "Storage")(app.once("mail", identity=str, in_doubt="repeat")(mail))
    return app


@pytest.mark.parametrize("read", [*READERS, IdempotentApp.get_functions])
def test_an_app_without_its_builders_is_an_error(app, read):
    del app._function_builders
    with pytest.raises(DeclarationError, match=r"IdempotentApp has no _function_builders in azure-functions \d"):
        read(app)


@pytest.mark.parametrize("read", [declarations_of, declaring])
def test_a_plain_app_without_its_builders_is_not_taken_for_an_app_without_consumers(read):
    app = func.FunctionApp()
    del app._function_builders
    with pytest.raises(DeclarationError, match="has no _function_builders"):
        read(app)


def test_a_blueprint_does_not_create_a_list_that_the_sdk_would_ignore(monkeypatch):
    monkeypatch.setattr(DecoratorApi, "__init__", lambda self: None)
    with pytest.raises(DeclarationError, match="has no _function_builders"):
        IdempotentBlueprint()


@pytest.mark.parametrize("read", READERS)
def test_a_builder_without_its_function_is_an_error(app, read):
    [builder] = builders_of(app)
    del builder._function
    with pytest.raises(DeclarationError, match="FunctionBuilder has no _function "):
        read(app)


def test_a_function_that_cannot_be_replaced_is_not_left_unprotected(monkeypatch):
    app = IdempotentApp()
    builder = app.queue_trigger("message", "mails", "Storage")(mail)
    monkeypatch.setattr(Function, "get_user_function", lambda self: mail)
    with pytest.raises(DeclarationError, match="Function has no _func "):
        app.once("mail", identity=str, in_doubt="repeat")(builder)


@pytest.mark.parametrize("other", [None, Declarations()], ids=["no app", "declarations"])
def test_an_object_that_is_no_app_has_no_functions_and_cannot_be_registered(other):
    assert (binding_settings(other), plain_bindings(other)) == ([], {})
    with pytest.raises(TypeError, match="is not an app or a blueprint"):
        IdempotentApp().register_functions(other)


def test_one_module_uses_the_private_attributes():
    private = re.compile(r"\b_function_builders\b|\._function\b|\._func\b")
    users = [
        path.name for path in Path(shared.__file__).parent.rglob("*.py") if private.search(path.read_text("utf-8"))
    ]
    assert users == ["function_builders.py"]
