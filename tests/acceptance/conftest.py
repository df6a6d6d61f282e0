"""Fixtures that start the local services and the sample app once, for most acceptance tests to share."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest_asyncio

from local.stack import Stack

from .client import Client
from .desk import Desk
from .stream import Stream


@pytest_asyncio.fixture(scope="package", loop_scope="session")
async def stack(tmp_path_factory) -> AsyncIterator[Stack]:
    """Start the brokers, the database and the Functions host with the sample app, as child processes."""
    logs: Path = tmp_path_factory.mktemp("logs")
    async with Stack.running(azurite=True, logs=logs) as running:
        yield running


@pytest_asyncio.fixture(scope="package", loop_scope="session")
async def open_desk(stack: Stack) -> AsyncIterator[Desk]:
    """Open the SDK connections once for all tests, because opening an AMQP link takes most of a second."""
    async with Desk.at(stack) as desk:
        yield desk


@pytest_asyncio.fixture(loop_scope="session")
async def desk(open_desk: Desk) -> AsyncIterator[Desk]:
    """Yield the object through which a test sends messages to the app and inspects the results.

    After the test, clear the injected database faults and wait until the app has processed all messages.
    """
    yield open_desk
    await open_desk.release_all()
    await open_desk.until_quiet()


@pytest_asyncio.fixture(loop_scope="session")
async def client(desk: Desk) -> AsyncIterator[Client]:
    async with Client.at(desk) as client:
        yield client


@pytest_asyncio.fixture(scope="package", loop_scope="session")
async def stream(open_desk: Desk) -> AsyncIterator[Stream]:
    async with Stream.at(open_desk, "stock-movements") as stream:
        yield stream


@pytest_asyncio.fixture(scope="package", loop_scope="session")
async def prices(open_desk: Desk) -> AsyncIterator[Stream]:
    async with Stream.at(open_desk, "price-changes") as stream:
        yield stream
