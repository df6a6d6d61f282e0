"""`fingerprint="content"` never leaves out a helper's further arguments or a FastAPI route's form."""

from typing import Annotated

import azure.functions as func
import httpx
import pytest
from fastapi import Depends, FastAPI, Form, Request, UploadFile
from hypothesis import given
from hypothesis import strategies as st

from shared import FingerprintMismatch
from shared.app import DeclarationError, IdempotentApp
from shared.testing import Harness

ONCE = {"identity": lambda _: "k", "fingerprint": "content", "in_doubt": "repeat"}


class Refunds:
    def alone(self, order): ...

    def with_amount(self, order, cents): ...


@pytest.mark.parametrize(
    "function",
    [
        lambda order, cents: None,
        lambda order, *, cents=0: None,
        lambda order, **cents: None,
        lambda order, *cents: None,
        Refunds.with_amount,
    ],
)
def test_a_helper_with_further_parameters_cannot_state_content(function):
    app = IdempotentApp()
    app.once("refund", **ONCE)(function)
    with pytest.raises(
        DeclarationError, match=r"would compare only order, so a call with another cents(?s:.*)first-arg"
    ):
        app.get_functions()


def test_a_method_and_a_function_with_a_trigger_can():
    app = IdempotentApp()
    app.once("refund", **ONCE)(Refunds.alone)
    app.queue_trigger("message", "mails", "AzureWebJobsStorage")(
        app.once("mail", **ONCE)(lambda message, context: None)
    )
    assert app.get_functions()


async def test_a_route_with_a_further_parameter_runs():
    app = IdempotentApp()
    refund = app.route("refunds")(app.once("refund", caller=None, **ONCE)(lambda req, context: "refunded"))

    assert await Harness(app).call(refund, func.HttpRequest("POST", "/", body=b""), None) == "refunded"


async def test_first_argument_compares_only_that():
    app = IdempotentApp()
    refund = app.once("refund", **ONCE | {"fingerprint": "first-argument"})(lambda order, token: token)
    harness = Harness(app)

    assert [await harness.call(refund, "7", token) for token in ("old", "new")] == ["old", "old"]
    with pytest.raises(FingerprintMismatch):
        await harness.call(refund, "8", "old")


async def post(app, api, *requests):
    with Harness(app):
        async with httpx.AsyncClient(transport=httpx.ASGITransport(api), base_url="http://localhost") as client:
            return [(await client.post("/", **request)).status_code for request in requests]


async def test_a_fastapi_route_without_a_request_cannot_leave_out_its_user_by_stating_a_caller():
    app, api = IdempotentApp(), FastAPI()

    @api.post("/")
    @app.once("order", caller=None, **ONCE)
    async def place(order: dict, user: Annotated[str, Depends(lambda: "ann")]) -> None: ...

    with pytest.raises(DeclarationError, match="would compare only order, so a call with another user"):
        await post(app, api, {"json": {}})


def form_route(reading, received):
    app, api = IdempotentApp(), FastAPI()

    async def by_itself(request: Request) -> None:
        received.append((await request.form())["cents"])

    def by_fastapi(request: Request, cents: Annotated[str, Form()], receipt: UploadFile | None = None) -> None:
        received.append(cents)

    api.post("/")(app.once("refund", caller=None, **ONCE)(by_itself if reading == "by_itself" else by_fastapi))
    return app, api


AMOUNTS = st.sampled_from(["500", "200", "5 €"])
FILES = st.tuples(st.sampled_from(["a.pdf", "b.pdf"]), st.sampled_from([b"1", b"22"]))
FORMS = st.tuples(AMOUNTS, st.none() | FILES)


@given(st.sampled_from(["by_itself", "by_fastapi"]), FORMS, st.data())
async def test_a_form_is_a_copy_exactly_if_it_is_equal(reading, first, data):
    second = data.draw(st.just(first) | FORMS)
    received = []
    requests = [{"data": {"cents": cents}, "files": file and {"receipt": file}} for cents, file in (first, second)]

    statuses = await post(*form_route(reading, received), *requests)

    assert statuses == [200, 200 if second == first else 422]
    assert received == [first[0]]
