"""A test app with the decorators that are new in version 0.3.0: `once`, and a consumer with `subject_from=`.

It must import nothing from the tests, because it is also run with that release's code to record the test data.
"""

import asyncio
from contextlib import aclosing
from datetime import UTC, datetime, timedelta
from operator import itemgetter

import azure.functions as func
from pydantic import BaseModel

import shared.idempotency as lib
from shared.app import IdempotentApp, Runtime

RETENTION = timedelta(days=20_000)
"""A table row expires at a fixed time, and the recorded keys must outlive this test."""


class Receipt(BaseModel):
    text: str


class Output(func.Out):
    value = None

    def get(self):
        return self.value

    def set(self, value):
        self.value = value


def output_values(text):
    """Return one value of each kind that a function can give to an output binding, by the name of its kind."""
    row = {"id": text, "amount": 2**60}
    event = {"id": "e", "subject": "s", "event_type": "Sent", "data_version": "1"}
    return {
        "text": text,
        "bytes": b"\xff" + text.encode(),
        "bytearray": bytearray(text.encode()),
        "list": [text, b"\xff"],
        "tuple": (text, text),
        "dict": row,
        "queue message": func.QueueMessage(id="m", body=text),
        "event": func.EventGridOutputEvent(data=row, event_time=datetime(2026, 1, 5, tzinfo=UTC), **event),
        "document": func.Document(row),
        "documents": func.DocumentList([func.Document(row)]),
        "row": func.SqlRow(row),
        "rows": func.SqlRowList([func.SqlRow(row)]),
    }


def contents(value):
    """Return an output's type and data, because some of the classes cannot be compared."""
    return type(value), getattr(value, "__dict__", value)


class OnceApp:
    """Its functions return `result`, which tells a recorded result from a new one. They read `AzureWebJobsStorage`."""

    def __init__(self, result):
        self.crashes = False
        self.app = app = IdempotentApp(database="retail")
        by_id = {"identity": itemgetter("id"), "retention": RETENTION}

        async def work(message):
            if self.crashes:
                raise asyncio.CancelledError
            return result

        @app.once("invoice", fingerprint=itemgetter("cents"), in_doubt="repeat", **by_id)
        async def invoice(message, copy: func.Out[bytes]) -> Receipt:
            copy.set(b"\xff" + result.encode())
            return Receipt(text=result)

        @app.once("respond", identity=lambda request: request.params["id"], retention=RETENTION, in_doubt="repeat")
        async def respond(request: func.HttpRequest) -> func.HttpResponse:
            return func.HttpResponse(result, status_code=201, headers={"Location": "orders/1"})

        @app.once("report", in_doubt="repeat", **by_id)
        async def report(message, pdf: func.Out[bytes]) -> str:
            pdf.set(bytes(300_000))  # too large to record
            return result

        @app.once("opaque", in_doubt="repeat", **by_id)
        async def opaque(message):
            return object()

        @app.once("forward", in_doubt="repeat", **by_id)
        async def forward(message, output: func.Out[object]):
            output.set(output_values(result)[message["id"]])
            return output.get()

        @app.once(
            "upload",
            identity=lambda request: request.params["id"],
            fingerprint=lambda request: request.get_body(),
            in_doubt="repeat",
            retention=RETENTION,
        )
        async def upload(request: func.HttpRequest) -> func.HttpResponse:
            return func.HttpResponse(result)

        orders = app.container("orders", partition_key="/orderId")

        @app.on_queue(
            "typed", container=orders, partition="id", subject="Paid", subject_from=lib.ApplicationProperty("type")
        )
        async def paid(message: dict, work: lib.UnitOfWork) -> None: ...

        @app.on_queue("typed", container=orders, partition="id", subject="Cancelled")
        async def cancelled(message: dict, work: lib.UnitOfWork) -> None: ...

        self.invoice, self.respond = invoice, respond
        self.report, self.opaque = report, opaque
        self.forward = forward
        self.upload = upload
        self.mail = app.once("mail", in_doubt="repeat", **by_id)(work)
        self.pay = app.once("pay", in_doubt="stop", **by_id)(work)

    async def results(self):
        """Call each function with the same message as always, and return what its caller gets."""
        copy = Output()
        receipt = await self.invoice({"id": "finished", "cents": 5}, copy)
        response = await self.respond(func.HttpRequest("POST", "/", params={"id": "finished"}, body=b""))
        return {
            "text": await self.mail({"id": "finished"}),
            "model": receipt,
            "output": copy.get(),
            "response": (response.status_code, response.headers["Location"], response.get_body()),
        }

    async def send_form(self, boundary, text="a receipt"):
        """Upload a multipart form under the same id as always, and return the response's status and body."""
        body = f'--{boundary}\r\nContent-Disposition: form-data; name="file"\r\n\r\n{text}\r\n--{boundary}--\r\n'
        headers = {"Content-Type": f"multipart/form-data; boundary={boundary}"}
        request = func.HttpRequest("POST", "/", params={"id": "form"}, headers=headers, body=body.encode())
        response = await self.upload(request)
        return response.status_code, response.get_body()

    async def request_as(self, user, id="signed-in"):
        """Send a signed-in user's request, and return the response's status and body."""
        headers = {"x-ms-client-principal-id": user}
        request = func.HttpRequest("POST", "/", params={"id": id}, headers=headers, body=b"")
        response = await self.respond(request)
        return response.status_code, response.get_body()

    async def send_typed(self, settings, message_type):
        delivery = lib.Delivery(
            source="typed", message_id="old", body=b'{"id": "typed"}', properties={"type": message_type}
        )
        async with aclosing(Runtime(self.app, settings)) as runtime:
            return await runtime.consumers["typed"].consumer.consume(delivery, retry_budget=0)
