"""`verify` refuses a connection to another machine.

The handlers only raise the audit event that precedes a connection, so nothing is sent even if the guard is broken.
"""

import asyncio
import socket
import sys
from contextlib import suppress

import pytest
from idempotent_consumers import TransientFailure
from idempotent_consumers.testing import Harness, verify

from ..apps import body, failure, queue_app

ONE = [("in", body())]
REMOTE = "192.0.2.1"
HEADLINE = "A handler connects to another machine."


def announce_connection(host=REMOTE):
    with socket.socket() as client:
        sys.audit("socket.connect", client, (host, 443))


def connecting_app(host):
    def handler(message: dict, work):
        announce_connection(host)

    return queue_app(handler)


@pytest.mark.parametrize(
    "host", [REMOTE, "10.0.0.1", "2001:db8::1", f"::ffff:{REMOTE}", "fe80::1%1", "mail.example", "localhost.example"]
)
async def test_another_machine_is_refused_and_named(host):
    report = await failure(connecting_app(host), ONE)

    assert HEADLINE in report
    assert f"{host}, port 443" in report


@pytest.mark.parametrize(
    "host",
    ["127.0.0.1", "127.8.9.1", "::1", "::ffff:127.0.0.1", "LocalHost", b"localhost", "", "0.0.0.0", "::"],  # noqa: S104
)
async def test_this_machine_is_allowed(host):
    assert (await verify(connecting_app(host), ONE, schedules=0)).outcomes["Processed"]


async def test_a_handler_reaches_the_tests_own_server():
    def handler(message: dict, work):
        with socket.create_connection(server.getsockname(), timeout=10), server.accept()[0]:
            pass

    with socket.create_server(("127.0.0.1", 0)) as server:
        assert (await verify(queue_app(handler), ONE, schedules=0)).outcomes["Processed"]


@pytest.mark.skipif(not hasattr(socket, "AF_UNIX"), reason="needs Unix sockets")
async def test_a_unix_socket_is_allowed():
    def handler(message: dict, work):
        with socket.socket(socket.AF_UNIX) as client:
            sys.audit("socket.connect", client, "database.sock")

    assert (await verify(queue_app(handler), ONE, schedules=0)).outcomes["Processed"]


async def in_a_thread(message: dict, work):
    await asyncio.to_thread(announce_connection)


def swallows_the_error(message: dict, work):
    with suppress(Exception):
        announce_connection()


async def retries_the_error(message: dict, work):
    try:
        announce_connection()
    except Exception as error:
        raise TransientFailure("The provider is down.") from error


async def connects_only_after_a_fault(message: dict, work):
    try:
        await work.get("balance")
    except TransientFailure:
        announce_connection()
        raise


@pytest.mark.parametrize("handler", [in_a_thread, swallows_the_error, retries_the_error, connects_only_after_a_fault])
async def test_the_refusal_is_reported_whatever_the_handler_does(handler):
    assert HEADLINE in await failure(queue_app(handler), ONE)


async def test_the_refusal_stops_the_client_and_closes_its_socket():
    events = set()

    def handler(message: dict, work):
        with socket.socket() as client:
            try:
                sys.audit("socket.connect", client, (REMOTE, 443))
                events.add("connected")
            finally:
                events.add("closed" if client.fileno() == -1 else "open")

    await failure(queue_app(handler), ONE)
    assert events == {"closed"}


async def test_the_test_and_its_harness_are_not_guarded_afterwards():
    app = connecting_app(REMOTE)
    await failure(app, ONE)

    announce_connection()
    assert (await Harness(app).send("in", body())).result is None
