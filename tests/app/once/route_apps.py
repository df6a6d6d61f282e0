"""The same refund route under `once` in every framework. Its user comes from a token, such as `ann.1` or `ann.2`."""

import asyncio
import json

import azure.functions as func
from fastapi import FastAPI, Header, Request
from pydantic import BaseModel

from shared.app import IdempotentApp
from shared.idempotency import Refused

KINDS = ("def", "async")
FRAMEWORKS = {"plain": ("plain", "middleware", "request_first", "request_last"), "streams": ("streams",)}
"""The routes of each app. An app with HTTP streams can have no others."""
METHODS = ["POST", "PUT"]
runs = []
revoked = set()


class Refund(BaseModel):
    cents: int


def user_of(request):
    token = request.headers.get("authorization", "")
    if token.startswith("banned"):
        raise Refused("Your account is closed.")
    return None if token in revoked else token.partition(".")[0]


async def user_of_async(request):
    return user_of(request)


def work(request, body):
    runs.append(body)
    return {"user": user_of(request), "run": len(runs), "body": body}


def protect(app, name, function, identity=lambda request: request.headers["idempotency-key"]):
    caller = user_of_async if name.endswith("async") else user_of
    return app.once(name, identity=identity, fingerprint="content", caller=caller, in_doubt="stop_on_error")(function)


def add_function(app, name, function):
    app.function_name(name)(app.route(f"{name}/{{wallet}}", methods=METHODS)(protect(app, name, function)))


def add_plain(app):
    def refund(req: func.HttpRequest) -> func.HttpResponse:
        return func.HttpResponse(json.dumps(work(req, req.get_json())))

    async def refund_async(req: func.HttpRequest) -> func.HttpResponse:
        return refund(req)

    add_function(app, "plain_def", refund)
    add_function(app, "plain_async", refund_async)


def add_middleware(app):
    api = FastAPI()

    @api.api_route("/api/{name}/{wallet}", methods=METHODS)
    def inner(request: Request, refund: Refund) -> dict:
        return work(request, refund.model_dump())

    def refund(req: func.HttpRequest) -> func.HttpResponse:
        return func.AsgiMiddleware(api).main(req, None)

    async def refund_async(req: func.HttpRequest) -> func.HttpResponse:
        return await func.AsgiMiddleware(api).handle_async(req)

    add_function(app, "middleware_def", refund)
    add_function(app, "middleware_async", refund_async)


def add_fastapi(app):
    def first(request: Request, refund: Refund) -> dict:
        return work(request, refund.model_dump())

    async def first_async(request: Request) -> dict:
        return work(request, await request.json())

    def last(idempotency_key: str = Header(), *, refund: Refund, request: Request) -> dict:
        return first(request, refund)

    async def last_async(idempotency_key: str = Header(), *, refund: Refund, request: Request) -> dict:
        return first(request, refund)

    api = FastAPI()
    routes = {
        "request_first_def": protect(app, "request_first_def", first),
        "request_first_async": protect(app, "request_first_async", first_async),
        "request_last_def": protect(app, "request_last_def", last, identity=str),
        "request_last_async": protect(app, "request_last_async", last_async, identity=str),
    }
    for name, route in routes.items():
        api.api_route(f"/api/{name}/{{wallet}}", methods=METHODS)(route)

    @app.route("{*path}")
    async def web(req: func.HttpRequest) -> func.HttpResponse:
        return await func.AsgiMiddleware(api).handle_async(req)


def plain():
    app = IdempotentApp()
    add_plain(app)
    add_middleware(app)
    add_fastapi(app)
    return app


def streams():
    import azurefunctions.extensions.http.fastapi  # noqa: F401 - importing it turns HTTP streams on

    def refund(req: Request) -> dict:
        return work(req, asyncio.run(req.json()))

    async def refund_async(req: Request) -> dict:
        return work(req, await req.json())

    app = IdempotentApp()
    add_function(app, "streams_def", refund)
    add_function(app, "streams_async", refund_async)
    return app
