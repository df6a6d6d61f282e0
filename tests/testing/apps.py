"""Small apps for the tests of `Harness` and `verify`."""

import pytest
from idempotent_consumers.app import IdempotentApp
from idempotent_consumers.testing import verify


def bank(**options):
    """Return an app with no handlers, and the `container=` and `partition=` arguments needed to register a handler."""
    app = IdempotentApp(database="bank", **options)
    return app, {"container": app.container("accounts", partition_key="/account"), "partition": "account"}


def queue_app(handler, **options):
    """Return an app whose handler reads queue `in` and may publish to topic `out`."""
    app, required_options = bank()
    app.on_queue("in", **required_options, publishes=[app.topic("out")], **options)(handler)
    return app


def body(cents=5, account="a", **more):
    return {"account": account, "cents": cents, **more}


TWO = [("in", body(5)), ("in", body(7))]


async def failure(app, messages=TWO, **options):
    """Run `verify`, expect it to fail, and return its error message.

    `schedules`, the number of runs with random interleaving, defaults to 0 so that the result is deterministic.
    """
    with pytest.raises(AssertionError) as raised:
        await verify(app, messages, **{"schedules": 0} | options)
    return str(raised.value)


def cloud_event(id, data):
    return {"specversion": "1.0", "type": "deposited", "source": "/bank", "id": id, "data": data}


async def add(work, cents, id="balance"):
    document = await work.get(id) or {"id": id, "cents": 0}
    work.upsert(document | {"cents": document["cents"] + cents})
    return document["cents"] + cents


async def deposit(message: dict, work):
    return await add(work, message["cents"])


async def real_call(key):
    raise SystemExit("The test kit made a real call.")
