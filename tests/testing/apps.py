"""Small apps for the tests of `Harness` and `verify`."""

from idempotent_consumers.app import IdempotentApp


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
