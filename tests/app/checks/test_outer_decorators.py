"""Tests the refusal of a decorator above `@app.on_*`."""

import sys
from types import ModuleType

import pytest

from shared.app import DeclarationError

APP = """
import functools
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
    "a second message type": ["@queue('a', subject='R')", OTHER, "@wrapping", "@queue('a', subject='P')", PAY],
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
    "a partial": [PAY, "queue('a', function_name='x')(functools.partial(pay))"],
    "a loop": ["for name in 'ab':", "  @queue(name, function_name=name)", "  @wrapping", f"  {PAY}"],
}


def index(lines, monkeypatch):
    module = ModuleType("decorated_app")
    monkeypatch.setitem(sys.modules, module.__name__, module)
    exec(APP + "\n".join(lines), vars(module))  # noqa: S102
    return module.app.get_functions()


@pytest.mark.parametrize("lines", WRONG.values(), ids=WRONG)
def test_a_decorator_above_is_refused(lines, monkeypatch):
    with pytest.raises(DeclarationError, match=r"^pay: A decorator above @app.on_queue never runs.* Move it below"):
        index(lines, monkeypatch)


@pytest.mark.parametrize("lines", CORRECT.values(), ids=CORRECT)
def test_a_correct_program_is_accepted(lines, monkeypatch):
    assert index(lines, monkeypatch)
