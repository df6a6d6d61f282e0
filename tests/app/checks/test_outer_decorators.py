"""Tests the refusal of a decorator above `@app.on_*`."""

import sys
import textwrap
from types import ModuleType

import pytest

from shared.app import DeclarationError

APP = """
import functools
import types
import typing

from shared.app import IdempotentApp, IdempotentBlueprint

app = IdempotentApp(database="bank")
accounts = app.container("accounts", partition_key="/account")

def queue(name, on=app, **options):
    return on.on_queue(name, container=accounts, partition="account", **options)

def wrapping(handler):
    @functools.wraps(handler)
    async def wrapper(message, work): ...
    return wrapper

def bare(handler):
    async def wrapper(message: dict, work):
        return await handler(message, work)
    return wrapper

def renaming(handler):
    wrapper = bare(handler)
    wrapper.__name__ = handler.__name__
    return wrapper

def retrying(handler):
    async def wrapper(message: dict, work):
        return await handler(message, work) or await wrapper(message, work)
    return wrapper

class Checked:
    def __init__(self, handler):
        self.handler = handler
    async def __call__(self, message, work): ...

class Slotted:
    __slots__ = ("handlers",)
    def __init__(self, handler):
        self.handlers = (handler,)
    async def __call__(self, message, work): ...

class Proxy:
    def __call__(self): ...
    def __getattr__(self, name):
        raise RuntimeError("It is not configured yet.")
"""
PAY = "async def pay(message: dict, work): ..."
OTHER = "async def refund(message: dict, work): ..."
WRONG = {
    "above": ["@wrapping", "@queue('a')", PAY],
    "above, without wraps": ["@bare", "@queue('a')", PAY],
    "above, with only the name copied": ["@renaming", "@queue('a')", PAY],
    "two above, one without wraps": ["@wrapping", "@bare", "@queue('a')", PAY],
    "above and below": ["@wrapping", "@queue('a')", "@wrapping", PAY],
    "a wrapper that calls itself": ["@retrying", "@queue('a')", PAY],
    "a second message type": ["@queue('a', subject='R')", OTHER, "@wrapping", "@queue('a', subject='P')", PAY],
    "an object": ["@Checked", "@queue('a')", PAY],
    "an object with slots": ["@Slotted", "@queue('a')", PAY],
    "a built-in object": ["@functools.partial", "@queue('a')", PAY],
    "an object above a function": ["@Checked", "@bare", "@queue('a')", PAY],
    "on a blueprint": ["b = IdempotentBlueprint()", "@wrapping", "@queue('a', b)", PAY, "app.register_functions(b)"],
}
CORRECT = {
    "below": ["@queue('a')", "@wrapping", PAY],
    "below, without wraps": ["@queue('a')", "@bare", PAY],
    "two sources": ["@queue('a', function_name='x')", "@queue('b')", PAY],
    "one of two sources is wrapped": ["@queue('a', function_name='x')", "@wrapping", "@queue('b')", PAY],
    "a decorator that only marks": ["@typing.final", "@queue('a')", PAY],
    "registered by a call": [PAY, "queue('a')(wrapping(pay))"],
    "a wrapper under another name": ["@queue('a')", PAY, "checked = wrapping(pay)"],
    "a reused name": ["@queue('a', function_name='x')", PAY, "@queue('b')", "@bare", PAY],
    "the name of a later function": ["@queue('a')", PAY, "def pay(): ..."],
    "the name of a nested function's twin": [
        "@queue('a')",
        PAY,
        "def build():\n  def pay(): ...\n  return pay",
        "pay = build()",
    ],
    "the name of another function's wrapper": ["@queue('a')", PAY, OTHER, "pay = bare(refund)"],
    "the name of a later value": ["@queue('a')", PAY, "pay = app.topic('payments')"],
    "the name of a proxy": ["@queue('a')", PAY, "pay = Proxy()"],
    "a static method": ["@staticmethod", "@queue('a')", PAY],
    "the name of an object for another function": ["@queue('a')", PAY, OTHER, "pay = Checked(refund)"],
    "the name of an object with a registry": ["@queue('a')", PAY, "pay = Checked(types.SimpleNamespace(pay=pay))"],
    "the name of a class that has the handler": ["@queue('a')", PAY, "pay = type('Pay', (), {'run': pay})"],
    "a partial": [PAY, "queue('a', function_name='x')(functools.partial(pay))"],
    "a loop": ["for name in 'ab':", "  @queue(name, function_name=name)", "  @wrapping", f"  {PAY}"],
}


SCOPES = {
    "module": "{}",
    "function": "def create():\n{}\ncreate()",
    "global name": "def create():\n  global pay\n{}\ncreate()",
    "class": "class Handlers:\n{}",
}


def index(lines, scope, monkeypatch):
    source = SCOPES[scope].format(textwrap.indent("\n".join(lines), "" if scope == "module" else "  "))
    module = ModuleType("decorated_app")
    monkeypatch.setitem(sys.modules, module.__name__, module)
    exec(APP + source, vars(module))  # noqa: S102
    return module.app.get_functions()


@pytest.mark.parametrize("scope", SCOPES)
@pytest.mark.parametrize("lines", WRONG.values(), ids=WRONG)
def test_a_decorator_above_is_refused(lines, scope, monkeypatch):
    with pytest.raises(DeclarationError, match=r"^pay: A decorator above @app.on_queue never runs.* Move it below"):
        index(lines, scope, monkeypatch)


@pytest.mark.parametrize("scope", SCOPES)
@pytest.mark.parametrize("lines", CORRECT.values(), ids=CORRECT)
def test_a_correct_program_is_accepted(lines, scope, monkeypatch):
    assert index(lines, scope, monkeypatch)
