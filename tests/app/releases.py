"""Deploys several releases of one app on the same database."""

import json

import azure.functions as func

from shared.app import Adapters, IdempotentApp, Runtime
from shared.idempotency import Delivery
from shared.stores.memory import MemoryStore
from shared.transports import http, webhooks


class Releases:
    def __init__(self):
        self.events = []
        self.store = MemoryStore("account", hook=self.events.append)

    def deploy(self, trigger, *source, model=dict, handler=None, **options):
        """Start a release whose handler counts its messages, and return its consumer in the trigger's adapter."""
        app = IdempotentApp(database="bank")

        async def count(message: model, work):
            total = await work.get("total") or {"id": "total", "count": 0}
            work.upsert(total | {"count": total["count"] + 1})
            if handler:
                await handler(message, work)
            return total["count"] + 1

        options = {"container": app.container("accounts", partition_key="/account"), "partition": "account"} | options
        getattr(app, f"on_{trigger}")(*source, **options)(count)
        runtime = Runtime(app, {}, Adapters(store=lambda _: self.store, hook=lambda _: None))
        (declared,) = runtime.consumers.values()
        return declared

    async def count(self, account="a"):
        return (await self.store.read(account, "total")).body["count"]


async def deliver(declared, source, body=None, id="m1", **fields):
    body = json.dumps({"account": "a"} if body is None else body).encode()
    return await declared.consumer.consume(Delivery(source=source, message_id=id, body=body, **fields), retry_budget=0)


async def post(declared, path, body=None, **route_params):
    request = func.HttpRequest(
        "POST",
        f"http://localhost/api/{path}",
        headers={"Idempotency-Key": "k1"},
        route_params=route_params,
        body=json.dumps({"account": "a"} if body is None else body).encode(),
    )
    return await (http if isinstance(declared, http.HttpConsumer) else webhooks).consume(declared, request)
