"""A key serves only the caller, the request and the app that it was claimed for."""

import asyncio
import inspect
import json
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta
from typing import Annotated
from unittest.mock import Mock

import azure.functions as func
import httpx
import pytest
from fastapi import FastAPI, Header, HTTPException, Request

from shared.app import DeclarationError, IdempotentApp
from shared.app.once.messages import fingerprints_of
from shared.idempotency import DeduplicationKey, Done, FingerprintMismatch, Reason, Refused, TransientFailure
from shared.testing import Harness

from .triggers import TRIGGERS, Storage


def user_of(request):
    return request.headers.get("user")


def request(user="ann", target="/api/refunds?cents=500", key="k1"):
    headers = {"idempotency-key": key, **({"user": user} if user else {})}
    return func.HttpRequest("POST", f"http://app.invalid{target}", headers=headers, body=b"")


class Route:
    """A plain route whose runs raise `errors` first."""

    def __init__(self, errors=(), **options):
        app = IdempotentApp()
        self.runs = 0
        options = {"identity": lambda req: req.headers["idempotency-key"], "in_doubt": "stop_on_error", **options}
        errors = list(errors)

        @app.route("refunds")
        @app.once("refund", **options)
        async def refund(req):
            self.runs += 1
            if errors:
                raise errors.pop()
            return func.HttpResponse("Refunded", status_code=201)

        self.function = refund
        self.harness = Harness(app)
        self.declaration = app.declarations.once["refund"].declaration

    async def statuses(self, *requests):
        return [(await self.harness.call(self.function, each)).status_code for each in requests]

    def share_keys_with(self, other):
        self.harness._sandbox.once.runtime.stores.update(other.harness._sandbox.once.runtime.stores)

    async def marker(self, key="k1"):
        self.keys = self.harness._sandbox.once.runtime.once(self.declaration)
        return await self.keys.read(DeduplicationKey.of("refund", "once", key).digest)


def test_a_route_without_caller_does_not_start():
    with pytest.raises(DeclarationError, match="refund: Pass caller="):
        Route()


@pytest.mark.parametrize("trigger", ["Storage queue", "Timer"])
def test_caller_needs_an_http_trigger(trigger):
    app = IdempotentApp()
    TRIGGERS[trigger].declare(app)(app.once("work", identity=str, caller=user_of, in_doubt="repeat")(lambda message: 1))
    with pytest.raises(DeclarationError, match="Remove caller="):
        Harness(app)


async def asked_later(request): ...


@pytest.mark.parametrize(("caller", "advice"), [("ann", "Pass caller= a function"), (asked_later, "cannot await")])
def test_an_unusable_caller_is_refused(caller, advice):
    with pytest.raises(DeclarationError, match=advice):
        IdempotentApp().once("work", identity=str, caller=caller, in_doubt="repeat")(lambda req: None)


async def test_a_caller_that_only_says_yes_runs_nothing():
    route = Route(caller=lambda req: True)
    with pytest.raises(DeclarationError, match="not a bool"):
        await route.statuses(request())
    assert route.runs == 0


async def test_an_unknown_client_gets_401_before_its_id_is_read_or_the_store_is_asked():
    route = Route(caller=user_of, identity=lambda req: req.headers["user"])
    storage = Storage(route.harness)
    storage.is_down = True
    assert await route.statuses(request(user=None)) == [401]
    assert storage.failures == 0


@pytest.mark.parametrize(("error", "status"), [(Refused("Closed."), 422), (TransientFailure("No keys."), 503)])
async def test_caller_can_raise_as_for_on_http(error, status):
    def caller(req):
        raise error

    route = Route(caller=caller)
    assert await route.statuses(request()) == [status]
    assert (route.runs, route.harness.rejected()) == (0, [])


async def test_nothing_stored_names_the_caller_or_shows_that_two_keys_share_one():
    route = Route(caller=user_of)
    await route.statuses(request("ann@example.com"), request("ann@example.com", key="k2"))
    (document, first), (_, second) = await route.marker("k1"), await route.marker("k2")

    assert "ann@" not in json.dumps(document.body)
    assert set(first.origin) == {"caller", "path", "query"}
    assert not set(first.origin.values()) & set(second.origin.values())


async def test_comparing_the_caller_and_the_request_takes_no_further_request():
    route = Route(caller=user_of)
    runtime = route.harness._sandbox.once.runtime
    [(name, store)] = runtime.stores.items()
    runtime.stores[name] = counted = Mock(wraps=store, partition_property=store.partition_property, traits=store.traits)

    assert await route.statuses(request(), request()) == [201, 201]
    assert [call[0] for call in counted.method_calls] == ["commit", "commit", "commit", "read"]


async def test_a_stopped_key_keeps_its_caller_and_request_when_an_operator_finishes_it():
    route = Route([TimeoutError()], caller=user_of)
    others = request("bob"), request(target="/api/refunds?cents=200")
    with pytest.raises(TimeoutError):
        await route.statuses(request())
    assert await route.statuses(*others, request()) == [422, 422, 500]

    document, marker = await route.marker()
    await route.keys.resolve(marker, document.etag, Done(None))
    assert await route.statuses(*others, request()) == [422, 422, 409]


async def test_another_user_cannot_take_over_the_key_of_a_crashed_call():
    route = Route([asyncio.CancelledError()], caller=user_of)
    with suppress(asyncio.CancelledError):
        await route.statuses(request())
    await route.harness.advance(timedelta(minutes=5))
    assert await route.statuses(request("bob"), request(), request("bob")) == [422, 500, 422]


async def test_a_key_without_an_origin_gives_its_response_to_a_retry():
    route = Route(caller=user_of)
    await route.statuses(request())
    document, marker = await route.marker()
    await route.keys.resolve(replace(marker, origin=None), document.etag, Done(marker.result))

    assert await route.statuses(request(), request(user=None)) == [201, 401]
    assert route.runs == 1


@pytest.mark.parametrize(("before", "after"), [(None, user_of), (user_of, None)])
async def test_adding_or_removing_caller_keeps_the_key_and_the_response(before, after):
    old, new = Route(caller=before), Route(caller=after)
    new.share_keys_with(old)
    assert await old.statuses(request()) + await new.statuses(request()) == [201, 201]
    assert new.runs == 0


@pytest.mark.parametrize(
    ("fingerprint", "statuses"), [("content", [422, 422]), (lambda req: "same", [201, 422]), (None, [201, 201])]
)
async def test_fingerprint_decides_whether_the_query_and_the_path_are_compared(fingerprint, statuses):
    route = Route(caller=None, fingerprint=fingerprint)
    others = request(target="/api/refunds?cents=200"), request(target="/api/credits?cents=500")
    assert await route.statuses(request(), *others) == [201, *statuses]


async def test_a_helper_that_selects_the_content_of_a_request_may_serve_two_paths():
    app = IdempotentApp()
    refund = app.once("refund", identity=lambda _: "k", fingerprint=lambda _: "same", in_doubt="repeat")(
        lambda req: req.url
    )
    harness = Harness(app)

    first = await harness.call(refund, request(target="/api/refunds"))

    assert await harness.call(refund, request(target="/api/credits")) == first


async def test_a_route_answers_its_client_although_a_decorator_renames_its_parameter():
    app = IdempotentApp()
    refund = app.once("refund", identity=lambda _: "k", fingerprint="content", caller=None, in_doubt="repeat")(
        lambda incoming: "refunded"
    )

    def renamed(req):
        return refund(req)

    vars(renamed).update(vars(refund), __signature__=inspect.signature(renamed))
    app.route("refunds")(renamed)
    harness = Harness(app)
    await harness.call(renamed, request())

    assert (await harness.call(renamed, request(target="/api/refunds?cents=200"))).status_code == 422


async def test_a_helper_with_caller_raises_for_an_unknown_or_other_user():
    app = IdempotentApp()
    protect = app.once("invoice", identity=str, fingerprint=None, caller=user_of, in_doubt="repeat")
    invoice = protect(lambda order, req: "Ann's invoice")
    harness = Harness(app)

    assert await harness.call(invoice, "o1", request()) == "Ann's invoice"
    for user, error in (None, Refused), ("bob", FingerprintMismatch):
        with pytest.raises(error):
            await harness.call(invoice, "o1", request(user))
    with pytest.raises(DeclarationError, match="no argument is one"):
        await harness.call(invoice, "o1", None)


async def post_to_fastapi(*users, storage_is_down=False, **options):
    app, api = IdempotentApp(), FastAPI()

    @api.post("/orders/{order}")
    @app.once("order", identity=str, fingerprint="first-argument", in_doubt="repeat", **options)
    async def place(order: str, request: Request) -> str:
        return "placed"

    async with httpx.AsyncClient(transport=httpx.ASGITransport(api), base_url="http://app.invalid") as client:
        with Harness(app) as harness:
            Storage(harness).is_down = storage_is_down
            responses = [await client.post("/orders/1", headers={"user": user}) for user in users]
    assert harness.rejected() == []
    return [response.status_code for response in responses]


async def test_a_fastapi_route_without_caller_fails_at_its_first_call():
    with pytest.raises(DeclarationError, match="order: Pass caller="):
        await post_to_fastapi("ann")


async def test_a_fastapi_route_answers_its_client_and_parks_nothing():
    assert await post_to_fastapi("ann", "bob", caller=user_of) == [200, 422]
    assert await post_to_fastapi("ann", caller=user_of, storage_is_down=True) == [503]


async def test_caller_can_raise_the_exception_of_fastapi():
    def caller(request):
        raise HTTPException(403)

    assert await post_to_fastapi("ann", caller=caller) == [403]


async def test_a_fastapi_route_compares_its_first_argument_beside_the_request():
    app, api = IdempotentApp(), FastAPI()

    @api.post("/orders")
    @app.once("order", identity=lambda _: "k", fingerprint="content", caller=None, in_doubt="repeat")
    async def place(currency: Annotated[str, Header()], request: Request) -> str:
        return "placed"

    async with httpx.AsyncClient(transport=httpx.ASGITransport(api), base_url="http://app.invalid") as client:
        with Harness(app):
            responses = [await client.post("/orders", headers={"currency": each}) for each in ("EUR", "EUR", "USD")]
    assert [response.status_code for response in responses] == [200, 200, 422]


async def post_two_bodies(app, api):
    async with httpx.AsyncClient(transport=httpx.ASGITransport(api), base_url="http://app.invalid") as client:
        with Harness(app):
            return [(await client.post("/orders", content=body)).status_code for body in (b"first", b"other")]


async def test_a_fastapi_route_answers_its_client_although_an_azure_function_calls_it_too():
    app, api = IdempotentApp(), FastAPI()

    @api.post("/orders")
    @app.once("order", identity=lambda _: "k", fingerprint="content", caller=None, in_doubt="repeat")
    async def place(request: Request) -> None: ...

    @app.route("old-orders")
    async def forward(req):
        await place(req)

    assert await post_two_bodies(app, api) == [200, 422]


async def test_a_fastapi_route_cannot_ignore_the_refusal_of_its_helper():
    app, api = IdempotentApp(), FastAPI()

    @app.once("save", identity=lambda _: "k", fingerprint="content", in_doubt="repeat")
    async def save(request: Request) -> None: ...

    @api.post("/orders")
    async def place(request: Request) -> None:
        await save(request)

    with pytest.raises(FingerprintMismatch):
        await post_two_bodies(app, api)


def queue(name):
    return lambda app: app.queue_trigger("message", name, "Storage")


def subscription(name):
    return lambda app: app.service_bus_topic_trigger("message", "Bus", "orders", name)


def hub(**group):
    retry = {"strategy": "fixed_delay", "max_retry_count": "-1", "delay_interval": "00:00:05"}
    return lambda app: (
        lambda function: app.retry(**retry)(
            app.event_hub_message_trigger("message", "orders", "Hubs", **group)(function)
        )
    )


@pytest.mark.parametrize(
    ("first", "second_app", "second", "is_parked"),
    [
        (subscription("shipping"), "billing", subscription("billing"), True),
        (queue("shipments"), "billing", queue("invoices"), True),
        (hub(), "billing", hub(consumer_group="billing"), True),
        (queue("orders"), "shop", queue("orders-v2"), False),
        (queue("orders"), "shop-flex", queue("Orders"), False),
        (queue("orders"), "shop-flex", queue("%OrderQueue%"), False),
        (hub(), "shop-flex", hub(consumer_group="$Default"), False),
        (TRIGGERS["Event Grid"].declare, "billing", TRIGGERS["Blob"].declare, False),
    ],
)
async def test_a_key_that_another_app_has_used_for_another_source_parks_the_message(
    monkeypatch, first, second_app, second, is_parked
):
    monkeypatch.setenv("OrderQueue", "orders")
    stores, runs = {}, []

    for site, declare in ("shop", first), (second_app, second):
        monkeypatch.setenv("WEBSITE_SITE_NAME", site)
        app = IdempotentApp()
        work = app.once("order-placed", identity=lambda _: "7", in_doubt="repeat")(lambda message: runs.append(message))
        declare(app)(work)
        harness = Harness(app)
        harness._sandbox.once.runtime.stores.update(stores)
        stores = harness._sandbox.once.runtime.stores
        await harness.call(work, func.QueueMessage(body=b"{}"))

    assert len(runs) == 1
    parked = [(each.reason, "function app shop has" in each.description) for each in harness.rejected()]
    assert parked == [(Reason.FINGERPRINT_MISMATCH, True)] * is_parked


async def test_the_commands_compute_the_fingerprint_that_a_triggers_key_has():
    app = IdempotentApp()
    work = queue("orders")(app)(app.once("work", identity=lambda _: "7", in_doubt="repeat")(lambda message: None))
    declaration = app.declarations.once["work"].declaration
    harness = Harness(app)
    message = func.QueueMessage(body=b'{"cents": 500}')
    await harness.call(work, message)

    keys = harness._sandbox.once.runtime.once(declaration)
    _, marker = await keys.read(DeduplicationKey.of("work", "once", "7").digest)

    assert fingerprints_of(declaration, message) == (marker.fingerprint, marker.selected_fingerprint)
