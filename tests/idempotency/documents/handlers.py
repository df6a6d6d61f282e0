"""Runs a few steps as the `async def` or `def` handler of an app that is not strict."""

import asyncio

import pytest

from shared.app import IdempotentApp
from shared.testing import Harness

both_kinds = pytest.mark.parametrize("kind", ["async def", "def"])


def harness_for(steps, kind="async def", **options):
    """The handler calls `steps(work)`. An async handler awaits a resulting coroutine."""
    app = IdempotentApp(database="bank", strict=False)
    accounts = app.container("accounts", partition_key="/account")

    async def async_handler(message: dict, work):
        if asyncio.iscoroutine(result := steps(work)):
            await result

    def handler(message: dict, work):
        steps(work)

    app.on_queue("in", container=accounts, partition="account", **options)(handler if kind == "def" else async_handler)
    return Harness(app)


async def send(harness, account="a"):
    return await harness.send("in", {"account": account})


async def stored(harness):
    """Return the documents of account "a" by id, without their partition key."""
    documents = await harness.documents("accounts", "a")
    return {each["id"]: {name: value for name, value in each.items() if name != "account"} for each in documents}
