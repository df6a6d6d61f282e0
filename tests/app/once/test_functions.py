"""What a function that is protected with `once` receives, returns and parks."""

import asyncio
import functools
import inspect
import json
import typing
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from types import SimpleNamespace
from unittest.mock import AsyncMock

import azure.functions as func
import pytest
from azure.eventhub import EventData
from azure.functions.blob import InputStream
from azure.functions.servicebus import ServiceBusMessage
from azure.servicebus import ServiceBusMessage as SentMessage
from azure.storage.blob import BlobClient
from azure_functions_runtime.bindings.out import Out
from pydantic import BaseModel, SecretStr

from shared.app import IdempotentApp, IdempotentBlueprint, SettingsError
from shared.idempotency import Reason, UnitOfWork
from shared.testing import Harness, Message, verify

from . import starlette


def queued(**body):
    return func.QueueMessage(body=json.dumps(body))


def invoice_id(message):
    return message.get_json()["id"]


def logged(function):
    @functools.wraps(function)
    def wrapper(*args, **kwargs):
        return function(*args, **kwargs)

    return wrapper


@pytest.mark.parametrize("position", range(4))
@pytest.mark.parametrize("kind", ["app", "blueprint", "blueprint on a plain app"])
async def test_the_function_that_the_worker_calls_is_protected_in_any_position(position, kind):
    app = func.FunctionApp() if "plain" in kind else IdempotentApp(strict=True)
    owner, sent = app if kind == "app" else IdempotentBlueprint(), []

    def send(context: func.Context, message: func.QueueMessage) -> None:
        sent.append(message.get_json())

    decorators = [logged, owner.queue_trigger("message", "invoices", "Storage"), owner.function_name("mailer")]
    decorators.insert(position, owner.once("mail", identity=invoice_id))
    functools.reduce(lambda function, decorate: decorate(function), decorators, send)
    if owner is not app:
        app.register_functions(owner)

    indexed = {each.get_function_name(): each.get_user_function() for each in app.get_functions()}
    harness, function = Harness(app), indexed["mailer"]
    for id in "aab":
        await harness.call(function, context=None, message=queued(id=id))
    assert sent == [{"id": "a"}, {"id": "b"}]
    assert inspect.signature(function) == inspect.signature(send)
    assert typing.get_type_hints(function) == typing.get_type_hints(send)
    assert inspect.getfile(function) == __file__
    assert not inspect.iscoroutinefunction(function)


async def test_concurrent_copies_wait_for_the_first_and_get_its_result():
    app, runs = IdempotentApp(), []

    @app.once("work", identity=str)
    async def work(id):
        runs.append(id)
        await asyncio.sleep(0.05)
        return {"run": len(runs)}

    harness = Harness(app)
    assert await asyncio.gather(*(harness.call(work, "a") for _ in range(3))) == [{"run": 1}] * 3
    assert inspect.iscoroutinefunction(work)
    await harness.advance(timedelta(days=28, seconds=1))
    assert await harness.call(work, "a") == {"run": 2}


async def test_an_exception_reaches_the_caller_unchanged_and_frees_the_key():
    app, errors = IdempotentApp(), [KeyError("down")]

    class Mailer:
        @app.once("work", identity=str, in_doubt="stop")
        def send(self, id):
            if errors:
                raise errors[0]
            return id

    harness = Harness(app)
    with pytest.raises(KeyError) as raised:
        await harness.call(Mailer().send, "a")
    assert raised.value is errors.pop()
    assert await harness.call(Mailer().send, "a") == "a"


@pytest.mark.parametrize(("in_doubt", "runs"), [("repeat", 2), ("stop", 1)])
async def test_a_cancelled_function_is_in_doubt(in_doubt, runs):
    app, started = IdempotentApp(), []

    @app.once("work", identity=str, in_doubt=in_doubt)
    async def work(id):
        started.append(id)
        await asyncio.sleep(60 if len(started) == 1 else 0)

    harness = Harness(app)
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(harness.call(work, "a"), 0.01)
    await harness.call(work, "a")
    assert (len(started), [each.reason for each in harness.rejected()]) == (runs, [Reason.UNCERTAIN] * (2 - runs))


class Receipt(BaseModel):
    amount: Decimal


@dataclass
class Point:
    x: int


def returning(value, annotation=None):
    app = IdempotentApp()

    def work(id):
        return values.pop()

    values, work.__annotations__ = [value], {"return": annotation} if annotation else {}
    protected = app.once("work", identity=str)(work)
    return Harness(app), protected


@pytest.mark.parametrize(
    ("value", "annotation"),
    [
        *(
            (each, None)
            for each in (None, 0, False, "", "é\0", 2**70, 0.1, b"\xff", (1, [2]), {1: "a"}, {"$type": "date"})
        ),
        (Decimal("1.10"), None),
        (datetime(2026, 1, 1, tzinfo=UTC), None),
        (func.DocumentList([func.Document({"id": "a"})]), None),
        (func.SqlRow({"id": 1}), None),
        (Receipt(amount="1.10"), Receipt),
        ([Point(1)], list[Point]),
    ],
    ids=lambda each: type(each).__name__,
)
async def test_a_copy_gets_an_equal_result_of_the_same_type(value, annotation):
    harness, work = returning(value, annotation)
    await harness.call(work, "a")
    copy = await harness.call(work, "a")
    assert (copy, type(copy)) == (value, type(value))


class Login(BaseModel):
    password: SecretStr


@pytest.mark.parametrize(
    ("value", "annotation", "cause"),
    [
        (Point(1), None, "it holds a Point"),
        ("secret" * 40_000, None, "would exceed 200,000 bytes"),
        ("secret\ud800", None, "cannot be written as JSON"),
        (Login(password="secret"), Login, "reads it back unchanged"),
    ],
    ids=["no annotation", "too large", "not Unicode", "lossy"],
)
async def test_a_result_that_cannot_be_stored_finishes_the_key_and_is_reported(value, annotation, cause, caplog):
    harness, work = returning(value, annotation)
    assert await harness.call(work, "a") is value
    assert await harness.call(work, "a") is None
    assert cause in caplog.text
    assert "secret" not in caplog.text


@pytest.mark.parametrize(("outputs", "again"), [("repeat", ("done", b"blob")), ("skip", (None, None))])
async def test_a_copy_sets_the_output_bindings_again(outputs, again):
    app = IdempotentApp(strict=True)

    @app.queue_trigger("message", "invoices", "Storage")
    @app.queue_output("$return", "done", "Storage")
    @app.blob_output("blob", "files/a", "Storage")
    @app.once("work", identity=invoice_id, outputs=outputs)
    def work(message: func.QueueMessage, blob: func.Out[bytes]) -> str:
        blob.set(b"blob")
        return "done"

    harness, first, second = Harness(app), Out(), Out()
    assert (await harness.call(work, queued(id="a"), first), first.get()) == ("done", b"blob")
    assert (await harness.call(work, queued(id="a"), second), second.get()) == again


async def test_messages_without_a_usable_id_or_with_a_reused_one_are_parked():
    app, sent = IdempotentApp(), []

    @app.service_bus_queue_trigger("message", "Bus", "invoices")
    @app.once("mail", identity=lambda it: json.loads(it.get_body())["id"], fingerprint=lambda it: it.get_body())
    def send(message: func.ServiceBusMessage):
        sent.append(message)

    harness = Harness(app)
    bodies = [b'{"id": "a"}', b'{"id": "a", "to": "secret"}', b"secret", b"{}", b'{"id": null}', b'{"id": 1.5}']
    for body in bodies:
        fields = {"application_properties": {}, "user_properties": {}}
        assert await harness.call(send, ServiceBusMessage(body=body, message_id="m", **fields)) is None
    rejected = harness.rejected()
    assert (len(sent), [each.body for each in rejected]) == (1, bodies[1:])
    assert [each.reason for each in rejected] == [Reason.FINGERPRINT_MISMATCH] + [Reason.NO_STABLE_KEY] * 4
    assert rejected[2].description.startswith("identity= raised KeyError in test_functions.py, line ")
    assert not any("secret" in each.description for each in rejected)


@pytest.mark.parametrize(
    ("item", "body"),
    [
        ("text", b"text"),
        ({"a": Decimal("1.5")}, b'{"a": "1.5"}'),
        (func.Document({"a": 1}), b'{"a": 1}'),
        (Point(1), b'{"x": 1}'),
        (Receipt(amount="1.10"), b'{"amount": "1.10"}'),
        (SimpleNamespace(x=1, _own=2, at=Point(2)), b'{"x": 1, "at": {"x": 2}}'),
        (func.EventHubEvent(body=b"event"), b"event"),
        (EventData(b"\x1f\x8b\xff"), b"\x1f\x8b\xff"),
        (SentMessage(b"\x1f\x8b\xff"), b"\x1f\x8b\xff"),
        ([EventData(b"first")], b'["first"]'),
        (
            func.EventGridEvent(
                id="e", data={"a": 1}, topic="t", subject="s", event_type="", event_time=None, data_version=""
            ),
            b'"data": {"a": 1}',
        ),
    ],
    ids=lambda each: type(each).__name__,
)
async def test_any_kind_of_argument_is_parked_with_its_content(item, body):
    app = IdempotentApp()
    work = app.once("work", identity=lambda _: None)(lambda item: item)
    harness = Harness(app)
    await harness.call(work, item)
    assert body in harness.rejected()[0].body


SECRET = "c2VjcmV0"
BLOB = BlobClient("http://127.0.0.1/shop", "files", "a.csv", credential={"account_name": "shop", "account_key": SECRET})


@dataclass
class Job:
    source: object


@pytest.mark.parametrize(
    ("item", "kept"),
    [
        (BLOB, "<BlobClient shop/files/a.csv>"),
        (BlobClient.from_blob_url(f"http://127.0.0.1/shop/files/a.csv?sv=1&sig={SECRET}"), "files/a.csv"),
        (InputStream(data=b"", uri=f"http://127.0.0.1/shop/files/a.csv?sig={SECRET}"), "files/a.csv"),
        ({"id": 7, "blob": BLOB}, "files/a.csv"),
        (Job(BLOB), "files/a.csv"),
        (SimpleNamespace(id=7, api=SimpleNamespace(headers={"Authorization": SECRET})), '"id": 7'),
        (SimpleNamespace(api_key=SECRET, close=print), "<SimpleNamespace>"),
        (Job(starlette.request({"Authorization": SECRET})), "<Request>"),
    ],
    ids=["key", "signature", "stream", "in JSON", "in a dataclass", "in an object", "other client", "request"],
)
async def test_no_credential_is_parked(item, kept):
    app, parked = IdempotentApp(), []
    work = app.once("work", identity=lambda _: None)(lambda item, client: item)
    harness = Harness(app)
    harness._sandbox.once.runtime.parking = SimpleNamespace(park=AsyncMock(side_effect=parked.append))
    await harness.call(work, item, BLOB)
    [event] = parked
    assert kept in event.delivery.body.decode()
    assert SECRET not in f"{event.delivery.body} {event.delivery.properties}"


async def test_an_http_client_gets_the_first_successful_response_or_an_error():
    app, statuses = IdempotentApp(strict=True), [201, 500]

    @app.route("orders")
    @app.once("order", identity=lambda it: it.headers.get("Idempotency-Key"), fingerprint=lambda it: it.get_body())
    def order(req: func.HttpRequest) -> func.HttpResponse:
        response = func.HttpResponse(b"\xff", status_code=statuses.pop(), mimetype="image/png")
        response.headers.add("Set-Cookie", "a")
        response.headers.add("Set-Cookie", "b")
        return response

    harness = Harness(app)

    async def post(body, key="k"):
        return await harness.call(order, func.HttpRequest("POST", "/", headers={"Idempotency-Key": key}, body=body))

    responses = [await post(b"a"), await post(b"a"), await post(b"a"), await post(b"b"), await post(b"a", "")]
    assert [each.status_code for each in responses] == [500, 201, 201, 422, 400]
    copy = responses[2]
    assert (copy.get_body(), copy.mimetype, copy.headers.getlist("Set-Cookie")) == (b"\xff", "image/png", ["a", "b"])
    assert harness.rejected() == []


@pytest.mark.parametrize(("status", "error"), [(404, "Refused"), (500, "ServerError")])
async def test_telemetry_tells_a_server_error_from_a_refusal(status, error):
    app, events = IdempotentApp(), []
    work = app.once("work", identity=lambda _: "k")(lambda req: func.HttpResponse(status_code=status))
    harness = Harness(app)
    harness._sandbox.once.runtime._hook = events.append
    await harness.call(work, func.HttpRequest("POST", "/", body=b""))
    assert type(events[-1].error).__name__ == error


async def test_a_request_for_another_resource_is_not_a_copy():
    app = IdempotentApp()
    work = app.once("work", identity=lambda _: "k", fingerprint=lambda it: it.get_body())(
        lambda req: func.HttpResponse()
    )
    harness, requests = Harness(app), [func.HttpRequest("POST", "/", body=b"", route_params={"pen": n}) for n in "112"]
    assert [(await harness.call(work, each)).status_code for each in requests] == [200, 200, 422]


async def test_a_blob_that_identity_and_fingerprint_read_reaches_the_function_whole():
    app = IdempotentApp()
    work = app.once("work", identity=lambda it: it.read(2), fingerprint=lambda it: it.read())(lambda blob: blob.read())
    assert await Harness(app).call(work, InputStream(data=b"whole")) == b"whole"


async def test_a_wrapper_that_hides_an_async_function_does_not_finish_the_key():
    app = IdempotentApp()

    @app.once("work", identity=str)
    @logged
    async def work(id): ...

    with pytest.raises(TypeError, match="directly on the `async def`"):
        await Harness(app).call(work, "a")


async def test_a_handler_can_call_a_once_function_in_the_test_kit():
    app, sent = IdempotentApp(database="shop"), []

    @app.once("mail", identity=str)
    async def mail(id):
        sent.append(id)

    @app.on_queue("orders", container=app.container("orders", partition_key="/customer"), partition="customer")
    async def order(message: dict, work: UnitOfWork) -> None:
        await mail(message["customer"])
        work.upsert({"id": "last"})

    harness = Harness(app)
    for _ in range(2):
        await harness.send("orders", {"customer": "c"})
    assert sent == ["c"]
    await verify(app, [Message("orders", {"customer": "c"})])


async def test_sending_to_a_once_function_points_to_call():
    app = IdempotentApp()
    app.queue_trigger("id", "work", "Storage")(app.once("work", identity=str)(lambda id: None))
    for call in (Harness(app).send("work", "a"), Harness(app).request("POST", "work")):
        with pytest.raises(LookupError, match=r"Harness\.call"):
            await call


def test_a_call_without_a_storage_setting_fails_at_once_and_names_the_harness(monkeypatch):
    monkeypatch.delenv("AzureWebJobsStorage", raising=False)
    work = IdempotentApp().once("work", identity=str)(lambda id: id)
    with pytest.raises(SettingsError, match=r"AzureWebJobsStorage.*Harness"):
        work("a")
