"""Without App Service authentication, no route of the library or of `once` believes a principal header."""

import logging

import azure.functions as func
import httpx
import pytest
from fastapi import FastAPI, Request
from pydantic import BaseModel

from shared import Header, Refused
from shared.app import IdempotentApp
from shared.idempotency.diagnostics.mistakes import warn_once
from shared.testing import Harness

USER = "X-MS-CLIENT-PRINCIPAL-ID"
PRINCIPAL_HEADERS = (USER, "x-ms-client-principal", "X-Ms-Client-Principal-Name", "x-ms-client-principal-idp")
GUARDED = {
    "POST": ("no-caller", "caller", "webhook", "verified", "once-async", "once-def", "once-caller", "once-helper"),
    "GET": ("wallets/w", "health", "openapi.json"),
    "PUT": ("wallets/w",),
}
REQUESTS = [(method, path) for method, paths in GUARDED.items() for path in paths]
OFF = {"WEBSITE_AUTH_ENABLED": "False"}


class Wallet(BaseModel): ...


def create_app(calls):
    """Every function of the app adds to `calls`."""
    app = IdempotentApp(database="shop")
    wallets = app.container("wallets", partition_key="/wallet")

    def note(result):
        return lambda _: calls.append(result) or result

    async def handle(_: bytes, work):
        calls.append("handler")

    for name, options in {"no-caller": {}, "caller": {"caller": note("ann")}}.items():
        app.on_http(name, function_name=name, container=wallets, partition=Header("X-Wallet"), **options)(handle)
    for name, options in {"webhook": {}, "verified": {"verify": note(True), "handshake": note(None)}}.items():
        app.on_webhook(name, function_name=name, container=wallets, partition=note("w"), identity=note("1"), **options)(
            handle
        )
    app.resource("wallets/{id}", name="wallet", container=wallets, model=Wallet, writable=True, is_name=note(True))
    app.health()
    app.openapi()

    def once(name, caller=None):
        return app.once(name, identity=note("1"), fingerprint="content", caller=caller, in_doubt="repeat")

    def blocking(req: func.HttpRequest) -> func.HttpResponse:
        return func.HttpResponse("Done.")

    async def awaiting(req: func.HttpRequest) -> func.HttpResponse:
        return func.HttpResponse("Done.")

    helper = once("helper")(awaiting)

    async def with_helper(req: func.HttpRequest) -> func.HttpResponse:
        return await helper(req)

    routes = {
        "once-async": once("async")(awaiting),
        "once-def": once("def")(blocking),
        "once-caller": once("with-caller", note("ann"))(awaiting),
        "once-helper": with_helper,
        "plain": awaiting,
    }
    for name, function in routes.items():
        app.function_name(name)(app.route(name)(function))
    return app


@pytest.mark.parametrize(("method", "path"), REQUESTS)
@pytest.mark.parametrize("header", PRINCIPAL_HEADERS)
async def test_a_principal_header_gets_401_before_any_function_of_the_app_runs(method, path, header):
    calls = []
    harness = Harness(create_app(calls), settings=OFF)
    response = await harness.request(method, path, {}, headers={"X-Wallet": "w", header: "ann"})
    assert (response.status_code, calls) == (401, [])


@pytest.mark.parametrize(("method", "path"), REQUESTS)
@pytest.mark.parametrize(("settings", "headers"), [({}, {USER: "ann"}), (OFF, {})], ids=["signed in", "no header"])
async def test_any_other_request_is_served(method, path, settings, headers):
    harness = Harness(create_app([]), settings=settings)
    response = await harness.request(method, path, {}, headers={"X-Wallet": "w", **headers})
    assert response.status_code in (200, 201, 204, 404)


@pytest.mark.parametrize("value", ["True", "true", "TRUE", "1", "False", "0", "", "on"])
async def test_only_a_true_setting_proves_the_user(value):
    harness = Harness(create_app([]), settings={"WEBSITE_AUTH_ENABLED": value})
    response = await harness.request("GET", "openapi.json", headers={USER: "ann"})
    assert response.status_code == (200 if value.lower() in ("true", "1") else 401)


async def test_a_deployed_app_without_the_setting_answers_401_and_logs_the_cause_once(monkeypatch, caplog):
    monkeypatch.delenv("WEBSITE_AUTH_ENABLED", raising=False)
    warn_once.cache_clear()
    functions = {each.get_function_name(): each.get_user_function() for each in create_app([]).get_functions()}
    request = func.HttpRequest("POST", "/api/no-caller", headers={USER: "ann"}, body=b"")

    assert [(await functions["no-caller"](request)).status_code for _ in range(2)] == [401, 401]
    (record,) = [record for record in caplog.records if "authentication is off" in record.getMessage()]
    assert record.levelno == logging.WARNING


async def test_a_plain_route_is_untouched():
    response = await Harness(create_app([]), settings=OFF).request("POST", "plain", headers={USER: "ann"})
    assert response.status_code == 200


@pytest.mark.parametrize(("settings", "status"), [(OFF, 401), ({}, 200)])
async def test_a_fastapi_route_under_once_is_guarded(settings, status):
    app, api = IdempotentApp(), FastAPI()

    @api.post("/orders/{order}")
    @app.once("order", identity=str, fingerprint="content", caller=None, in_doubt="repeat")
    async def place(order: str, request: Request) -> str:
        return "Placed."

    with Harness(app, settings=settings):
        async with httpx.AsyncClient(transport=httpx.ASGITransport(api), base_url="http://localhost") as client:
            assert (await client.post("/orders/1", headers={USER: "ann"})).status_code == status


async def test_a_helper_with_the_request_as_a_further_argument_is_guarded_only_if_it_asks_who_calls():
    app = IdempotentApp()
    unchecked, checked = (
        app.once(name, identity=str, fingerprint=None, caller=caller, in_doubt="repeat")(lambda id, request: "Sent.")
        for name, caller in (("unchecked", None), ("checked", lambda request: request.headers[USER]))
    )
    harness = Harness(app, settings=OFF)
    request = func.HttpRequest("POST", "/", headers={USER: "ann"}, body=b"")

    assert await harness.call(unchecked, "1", request) == "Sent."
    with pytest.raises(Refused, match="without App Service authentication"):
        await harness.call(checked, "1", request)
