"""A handler gets the name of its caller, and chooses the status of a refusal."""

import logging
from http import HTTPStatus

import azure.functions as func
import pytest

from shared import Effect, Refused, SyncUnitOfWork, UnitOfWork
from shared.app import Answer
from shared.idempotency.diagnostics.mistakes import LikelyMistake
from shared.testing import Harness
from shared.testing.fakes.store import GatedStore

from .test_route_values import shop

NAME = "ann@example.org"


def user(request):
    name = request.headers.get("X-User")
    if name == "banned":
        raise Refused("Your account is closed.", status=403)
    return name


@pytest.mark.parametrize("is_async", [True, False])
async def test_each_caller_gets_its_own_name_under_one_key(is_async):
    app, options = shop()

    async def greet(_: bytes, work: UnitOfWork) -> str:
        return work.delivery.caller

    def greet_in_thread(_: bytes, work: SyncUnitOfWork) -> str:
        return work.delivery.caller

    app.on_http("shops/{shop}", caller=user, **options)(greet if is_async else greet_in_thread)
    harness = Harness(app)

    names = ["ann", "bo", "ann"]
    responses = [await harness.request("POST", "shops/a", idempotency_key="k", headers={"X-User": n}) for n in names]
    assert [response.json() for response in responses] == names


async def test_the_caller_can_select_the_partition():
    app, options = shop()

    @app.on_http("notes", caller=user, **options | {"partition": lambda delivery: delivery.caller})
    async def note(_: bytes, work: UnitOfWork) -> None:
        work.create({"id": "note"})

    harness = Harness(app)
    await harness.request("POST", "notes", headers={"X-User": "ann"})
    assert await harness.documents("shops") == [{"id": "note", "shop": "ann"}]


async def test_without_the_option_not_even_a_principal_is_the_caller():
    app, options = shop()

    @app.on_http("shops/{shop}", **options)
    async def greet(_: bytes, work: UnitOfWork) -> str:
        return work.delivery.caller

    with pytest.raises(LikelyMistake, match="Pass caller="):
        await Harness(app).request("POST", "shops/a", headers={"X-MS-CLIENT-PRINCIPAL-ID": "ann"})


async def test_a_caller_that_is_not_text_fails_the_request():
    app, options = shop()

    @app.on_http("shops/{shop}", caller=lambda _: True, **options)
    async def visit(_: bytes, work: UnitOfWork) -> None: ...

    with pytest.raises(TypeError, match="not a bool"):
        await Harness(app).request("POST", "shops/a")


async def test_the_callers_name_is_neither_stored_nor_logged(caplog, monkeypatch):
    app, options = shop()
    events = app.queue("events")
    seen = []

    @app.on_http("shops/{shop}/{end}", caller=user, publishes=[events], effects=[Effect(name="call")], **options)
    async def act(_: bytes, work: UnitOfWork, end: str) -> None:
        seen.extend([work.delivery, work.origin])
        await work.effect("call", lambda key: None, request=end)
        work.publish(events.message({}))
        if end == "refusal":
            raise Refused("No.", status=409)

    commits = []
    commit = GatedStore.commit
    monkeypatch.setattr(GatedStore, "commit", lambda *given: commits.append(given[1:]) or commit(*given))
    monkeypatch.setenv("IDEMPOTENCY_LOG_EVERY_EVENT", "true")
    caplog.set_level(logging.DEBUG)

    harness = Harness(app)
    for end in ("success", "success", "refusal"):
        await harness.request("POST", f"shops/a/{end}", idempotency_key=end, headers={"X-User": NAME})

    assert commits
    assert caplog.records
    assert NAME not in repr([commits, seen, harness.published(), [vars(record) for record in caplog.records]])


async def test_the_function_of_caller_can_refuse_a_retry():
    app, options = shop()
    banned = set()

    @app.on_http("shops/{shop}", caller=lambda request: "ann" if not banned else user(request), **options)
    async def visit(_: bytes, work: UnitOfWork) -> None: ...

    harness = Harness(app)
    await harness.request("POST", "shops/a", idempotency_key="k")
    banned.add("ann")
    response = await harness.request("POST", "shops/a", idempotency_key="k", headers={"X-User": "banned"})

    assert (response.status_code, response.json()["detail"]) == (403, "Your account is closed.")


async def test_the_function_of_caller_refuses_with_the_same_status_under_once():
    app, _ = shop()

    @app.route("invoices")
    @app.once("invoice", identity=lambda request: "1", caller=user, in_doubt="repeat")
    def invoice(req: func.HttpRequest) -> func.HttpResponse:
        return func.HttpResponse()

    request = func.HttpRequest("POST", "/api/invoices", headers={"X-User": "banned"}, body=b"")
    assert (await Harness(app).call(invoice, request)).status_code == 403


@pytest.fixture
def shipping():
    app, options = shop()

    async def ship(body: dict, work: UnitOfWork) -> None:
        work.upsert({"id": "shipment"})
        if await work.get("order") is None:
            raise Refused("There is no such order.", status=HTTPStatus.NOT_FOUND)

    app.on_http("shops/{shop}/shipments", **options)(ship)
    app.on_queue("shipments", function_name="ship_later", **options)(ship)
    return Harness(app)


async def test_a_refusal_has_its_status_and_commits_nothing(shipping):
    response = await shipping.request("POST", "shops/a/shipments", {})

    problem = response.json()
    assert (response.status_code, problem["status"], problem["detail"]) == (404, 404, "There is no such order.")
    assert problem["type"].endswith(":refused")
    assert await shipping.documents("shops") == []


async def test_the_key_of_a_refused_request_stays_free(shipping):
    await shipping.request("POST", "shops/a/shipments", {}, idempotency_key="k")
    await shipping.seed("shops", "a", {"id": "order"})

    assert (await shipping.request("POST", "shops/a/shipments", {}, idempotency_key="k")).status_code == 200


async def test_a_queue_ignores_the_status(shipping):
    assert (await shipping.send("shipments", {"shop": "a"})).reason == "Refused"


async def test_a_recorded_decline_keeps_its_status():
    app, options = shop()

    @app.on_http("shops/{shop}/payments", effects=[Effect(name="charge")], **options)
    async def pay(body: dict, work: UnitOfWork) -> None:
        await work.effect("charge", lambda key: None, request=body)

    harness = Harness(app, effects={"charge": Refused("The card was declined.", status=402)})
    responses = [await harness.request("POST", "shops/a/payments", {}, idempotency_key="k") for _ in range(3)]

    assert [response.status_code for response in responses] == [402] * 3
    assert len(harness.calls()) == 1


async def test_a_subclass_can_keep_its_own_attribute_status():
    app, options = shop()

    class Closed(Refused):
        def __init__(self, status):
            super().__init__("The order is closed.")
            self.status = status

    @app.on_http("shops/{shop}", **options)
    async def change(_: bytes, work: UnitOfWork) -> None:
        raise Closed(200)

    assert (await Harness(app).request("POST", "shops/a")).status_code == 422


@pytest.mark.parametrize("status", [0, 200, 399, 500, "404", 404.0])
def test_a_refusal_is_a_clients_error(status):
    with pytest.raises(ValueError, match="400 to 499"):
        Refused("No.", status=status)


@pytest.mark.parametrize("response", [Answer(404, {}), func.HttpResponse(status_code=404)], ids=type)
async def test_a_handler_that_returns_a_response_fails_and_commits_nothing(response):
    app, options = shop()

    @app.on_http("shops/{shop}", **options)
    async def change(_: bytes, work: UnitOfWork):
        work.upsert({"id": "order"})
        return response

    harness = Harness(app)
    with pytest.raises(TypeError, match=r"status= or respond=.*Refused"):
        await harness.request("POST", "shops/a")
    assert await harness.documents("shops") == []


@pytest.mark.parametrize(
    ("declared", "room"),
    [({}, 98), ({"caller": lambda _: "ann"}, 99), ({"entity_id": "shop"}, 100)],
    ids=["two markers", "one marker", "the marker is in the entity"],
)
async def test_a_request_may_write_as_many_documents_as_its_markers_leave_room_for(declared, room):
    app, options = shop()

    @app.on_http("shops/{shop}", **options, **declared)
    async def stock(count: int, work: UnitOfWork) -> None:
        for id in ("a", *map(str, range(count - 1))):
            work.create({"id": id})

    harness = Harness(app)
    await harness.request("POST", "shops/a", room + 1)
    assert await harness.documents("shops") == []

    await harness.request("POST", "shops/a", room)
    assert len(await harness.documents("shops")) == room
