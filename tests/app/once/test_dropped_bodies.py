"""A request whose body the host has dropped does not use up its key."""

import azure.functions as func
import pytest
from fastapi import FastAPI, Request

from shared.app import IdempotentApp
from shared.idempotency import Refused
from shared.testing import Harness

DROPPED = {
    "chunked": {"Transfer-Encoding": "chunked"},
    "Logic App": {"Content-Length": "0", "x-ms-transfer-mode": "chunked"},
}
FINGERPRINTS = {"content": "content", "selected": lambda _: "same", "none": None}


def protect(app, fingerprint, caller=None):
    return app.once("file", identity=lambda _: "7", fingerprint=fingerprint, caller=caller, in_doubt="stop_on_error")


def plain_route(app, once, saved):
    @app.route("invoices")
    @once
    def file(req: func.HttpRequest) -> func.HttpResponse:
        saved.append(req.get_body())
        return func.HttpResponse()


def async_route(app, once, saved):
    @app.route("invoices")
    @once
    async def file(req: func.HttpRequest) -> func.HttpResponse:
        saved.append(req.get_body())
        return func.HttpResponse()


def fastapi_route(app, once, saved):
    api = FastAPI()

    @api.put("/{path:path}")
    @once
    async def file(request: Request) -> None:
        saved.append(await request.body())

    @app.route("invoices")
    async def web(req: func.HttpRequest) -> func.HttpResponse:
        return await func.AsgiMiddleware(api).handle_async(req)


ROUTES = (plain_route, async_route, fastapi_route)


def served(route, fingerprint="content", caller=None):
    app = IdempotentApp(strict=True)
    saved = []
    route(app, protect(app, fingerprint, caller), saved)
    return Harness(app), saved


async def put(harness, body, headers):
    response = await harness.request("PUT", "invoices", body, headers=headers)
    return response.status_code


@pytest.mark.parametrize("fingerprint", FINGERPRINTS.values(), ids=FINGERPRINTS)
@pytest.mark.parametrize("route", ROUTES)
async def test_the_mended_retry_of_a_chunked_request_runs(route, fingerprint):
    harness, saved = served(route, fingerprint)

    assert await put(harness, b"%PDF", DROPPED["chunked"]) == 411
    assert await put(harness, b"", DROPPED["Logic App"]) == 411
    assert await put(harness, b"%PDF", {"Content-Length": "4"}) == 200
    assert (saved, harness.rejected()) == ([b"%PDF"], [])


@pytest.mark.parametrize("headers", [{}, {"Content-Length": "0"}], ids=str)
@pytest.mark.parametrize("route", ROUTES)
async def test_a_request_without_a_body_runs(route, headers):
    harness, saved = served(route)
    assert (await put(harness, b"", headers), saved) == (200, [b""])


async def test_the_caller_is_checked_before_the_body():
    harness, _ = served(plain_route, caller=lambda _: None)
    assert await put(harness, b"%PDF", DROPPED["chunked"]) == 401


async def test_a_helper_that_gets_the_request_raises_and_keeps_its_key_free():
    app = IdempotentApp(strict=True)

    @app.once("file", identity=str, fingerprint=None, in_doubt="stop_on_error")
    def file(number: str, request: func.HttpRequest) -> bytes:
        return request.get_body()

    with Harness(app):
        with pytest.raises(Refused, match="Content-Length"):
            file("7", func.HttpRequest("PUT", "/", headers=DROPPED["chunked"], body=b""))
        assert file("7", func.HttpRequest("PUT", "/", body=b"%PDF")) == b"%PDF"
