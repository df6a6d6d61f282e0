"""A lost connection is an outage, and a programming error is not, although the SDKs wrap both in the same way."""

from types import FunctionType

import pytest
from azure.servicebus.exceptions import ServiceBusError

from shared.operations.environment.lost_connections import connection_problem, mistake_in

ASYNC_CLIENT = "azure.servicebus._pyamqp.aio._client_async"


def use_link(link):
    return link.detach


def raise_unnamed(_):
    raise AttributeError("The link cannot be used.")


def raised_in(module, function, link):
    with pytest.raises(AttributeError) as raised:
        FunctionType(function.__code__, {"__name__": module})(link)
    return raised.value


@pytest.mark.parametrize(
    ("inner", "is_lost"),
    [
        (raised_in(ASYNC_CLIENT, use_link, None), True),
        (raised_in(ASYNC_CLIENT, use_link, "a string"), False),
        (raised_in(ASYNC_CLIENT, raise_unnamed, None), False),
        (raised_in("azure.servicebus._common.message", use_link, None), False),
        (raised_in("azure.cosmos.aio._container", use_link, None), False),
        (AttributeError("It was never raised.", name="detach"), False),
        (ConnectionResetError(), True),
    ],
    ids=["closed link", "wrong type", "no attribute", "not the client", "another SDK", "no traceback", "reset"],
)
def test_only_a_reset_or_a_clients_closed_link_is_a_lost_connection(inner, is_lost):
    error = ServiceBusError("Handler failed.", error=inner)

    assert connection_problem(error) == ("the connection was lost" if is_lost else None)
    assert mistake_in(error) is (None if is_lost else inner)


@pytest.mark.parametrize(("condition", "is_lost"), [(b"amqp:connection:forced", True), (b"amqp:not-found", False)])
def test_the_brokers_condition_can_show_a_lost_connection(condition, is_lost):
    error = ServiceBusError("It failed.")
    error.condition = condition

    assert bool(connection_problem(error)) is is_lost


def test_an_error_that_is_its_own_cause_is_examined_once():
    error = ConnectionRefusedError()
    error.__cause__ = error

    assert connection_problem(error) == "the connection was refused"
