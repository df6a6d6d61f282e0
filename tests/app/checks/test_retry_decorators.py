"""Tests the refusal of a handler that has the decorator of a retry package."""

from functools import partial
from types import ModuleType

import pytest

from shared.app import DeclarationError, IdempotentApp
from shared.idempotency import State

DECORATOR = """
import functools
import inspect

def decorate(function):
    async def awaiting(*args):
        return await function(*args)

    def calling(*args):
        return function(*args)

    return functools.wraps(function)(awaiting if inspect.iscoroutinefunction(function) else calling)
"""


def decorated(handler, *module_names):
    """Wrap the handler in one decorator from each of these modules, starting with the innermost."""
    for name in module_names:
        module = ModuleType(name)
        exec(DECORATOR, vars(module))  # noqa: S102
        handler = module.decorate(handler)
    return handler


def declare(handler, **options):
    app = IdempotentApp(database="bank")
    accounts = app.container("accounts", partition_key="/account")
    app.on_queue("deposits", container=accounts, partition="account", function_name="deposit", **options)(handler)


async def async_handler(message: dict, work): ...


def def_handler(message: dict, work): ...


@pytest.mark.parametrize(
    ("handler", "package"),
    [
        (decorated(async_handler, "tenacity.asyncio"), "tenacity"),
        (decorated(def_handler, "tenacity"), "tenacity"),
        (decorated(async_handler, "backoff._async"), "backoff"),
        (decorated(def_handler, "stamina._core"), "stamina"),
        (decorated(async_handler, "tenacity", "tracing"), "tenacity"),
        (decorated(async_handler, "tracing", "tenacity"), "tenacity"),
        (decorated(async_handler, "tenacity", "tenacity.asyncio"), "tenacity"),
        (partial(decorated(async_handler, "tenacity")), "tenacity"),
    ],
)
def test_a_retry_decorator_is_refused(handler, package):
    with pytest.raises(DeclarationError, match=f"The decorator from {package} .* transient="):
        declare(handler)


@pytest.mark.parametrize("modules", [[], ["opentelemetry.util._decorator"], ["backoffice"], ["shop.backoff"]])
def test_other_decorators_are_accepted(modules, caplog):
    declare(decorated(async_handler, *modules))

    assert caplog.messages == []


def test_a_latest_state_handler_may_retry_because_it_stages_nothing(caplog):
    def state(message: dict) -> State:
        return State({"id": "state"}, version=message["revision"])

    declare(decorated(state, "tenacity"), latest_state=True)

    assert "tenacity" not in caplog.text
