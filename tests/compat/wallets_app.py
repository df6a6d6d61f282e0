"""A test app for the formats of version 0.16.0, and for the keys of its routes and helpers.

It must import nothing from the tests, because it is also run with a release's code to record the test data.
"""

import asyncio
import json
from contextlib import aclosing, asynccontextmanager
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from urllib.parse import parse_qsl, urlsplit
from uuid import UUID

import azure.functions as func
import httpx
from fastapi import FastAPI, Request
from pydantic import BaseModel, Field

import shared.idempotency as lib
from shared.app import Adapters, IdempotentApp, Runtime
from shared.app.declarations.discovery import connect_once
from shared.transports import http, webhooks

START = datetime(2026, 1, 5, 10, tzinfo=UTC)
WALLET = "0b6f3c52-8f0e-4c7a-9d41-6a2e5f7c1b90"
KEPT = {"in_doubt": "repeat", "retention": timedelta(days=20_000)}
CHARGE = lib.Effect(name="charge", keys_honoured_for=timedelta(days=1))


class Charge(BaseModel):
    cents: int
    note: str | None = None


class Deposit(BaseModel):
    id: str
    wallet: UUID = Field(alias="walletId")


def user_of(request):
    return request.headers["x-user"]


def is_signed(_request):
    return True


class Wallets:
    """Its functions return `result`, and add their names to `ran`. The other arguments are what an upgrade changes."""

    def __init__(self, settings, result, *, deposits_by="wallet", refunds_by="content", queue="statements"):
        self.ran = []
        self.request = Charge(cents=5)
        self.loses_response = False
        self._settings = settings
        self._api = api = FastAPI()
        self.app = app = IdempotentApp(database="retail")
        wallets = app.container("wards", partition_key="/wardId")

        def run(name):
            self.ran.append(name)
            return result

        @app.on_http("wallets/{wallet}/top-ups", name="top-ups", container=wallets, partition="wallet")
        async def top_up(_: bytes, work: lib.UnitOfWork, wallet: UUID) -> str:
            return run("top-up")

        @app.on_webhook(
            "banks/{bank}",
            name="deposits",
            container=wallets,
            partition=deposits_by,
            identity="id",
            verify=is_signed,
            check_first=True,
        )
        async def deposit(message: Deposit, work: lib.UnitOfWork) -> None:
            work.create({"id": f"deposit-{message.id}"})
            run("deposit")

        async def charge(_key):
            if self.loses_response:
                raise lib.TransientFailure("The response was lost.")
            return run("charge")

        @app.on_queue("charges", container=wallets, partition="wallet", effects=[CHARGE])
        async def pay(message: dict, work: lib.UnitOfWork) -> str:
            return await work.effect("charge", charge, request=self.request)

        @app.route("invoices/{month}")
        @app.once("send-invoice", identity=lambda _: "old", caller=user_of, **KEPT)
        async def invoice(req: func.HttpRequest) -> func.HttpResponse:
            return func.HttpResponse(run("invoice"))

        @app.queue_trigger("message", queue, "AzureWebJobsStorage")
        @app.once("statement", identity=lambda _: "old", **KEPT)
        async def statement(message: func.QueueMessage) -> str:
            return run("statement")

        @app.once("refund-order", identity=lambda order: order["id"], fingerprint=refunds_by, **KEPT)
        async def refund(order: dict, client: object) -> str:
            return run("refund")

        @api.post("/donations")
        @app.once("donate", identity=lambda _: "old", fingerprint="content", caller=None, **KEPT)
        async def donate(request: Request) -> str:
            return run("donate")

        self._invoice = invoice.build().get_user_function()
        self._statement = statement.build().get_user_function()
        self.refund = refund
        connect_once(app)

    @asynccontextmanager
    async def runtime(self, hours=0):
        now = START + timedelta(hours=hours)
        clock = SimpleNamespace(now=lambda: now, monotonic=lib.SystemClock().monotonic, sleep=asyncio.sleep)
        async with aclosing(Runtime(self.app, self._settings, Adapters(clock=clock))) as runtime:
            yield runtime

    async def top_up(self, key, query=""):
        headers = {"Idempotency-Key": key}
        request = _post(f"wallets/{WALLET}/top-ups{query}", headers=headers, route_params={"wallet": WALLET})
        async with self.runtime() as runtime:
            return _answer(await http.consume(runtime.consumers["top-ups"], request))

    async def deposit(self, id):
        """Send an event whose body spells the wallet in capitals."""
        body = json.dumps({"id": id, "walletId": WALLET.upper()}).encode()
        request = _post("banks/north", body, route_params={"bank": "north"})
        async with self.runtime() as runtime:
            return (await webhooks.consume(runtime.consumers["deposits"], request)).status_code

    async def pay(self, id, hours=0):
        delivery = lib.Delivery(source="charges", message_id=id, body=b'{"wallet": "charged"}')
        async with self.runtime(hours) as runtime:
            return await runtime.consumers["charges"].consumer.consume(delivery, retry_budget=0)

    async def invoice(self, user="ann", path="invoices/may?copies=1"):
        return _answer(await self._invoice(_post(path, headers={"x-user": user})))

    async def statement(self):
        await self._statement(func.QueueMessage(id="m1", body=b"{}"))

    async def donate(self, **form):
        async with httpx.AsyncClient(transport=httpx.ASGITransport(self._api), base_url="http://localhost") as client:
            response = await client.post("/donations", **form)
        return response.status_code, response.content


def _post(path, body=b"", **more):
    params = dict(parse_qsl(urlsplit(path).query))
    return func.HttpRequest("POST", f"http://localhost/api/{path}", params=params, body=body, **more)


def _answer(response):
    return response.status_code, response.get_body()
