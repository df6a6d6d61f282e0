"""Tests that the test tools report a handler's mistakes in making external calls, with real or fake services."""

import asyncio
import socket
import warnings
from contextlib import suppress
from functools import partial, wraps
from unittest.mock import AsyncMock

import aiohttp
import httpx
import pytest
from idempotent_consumers import Effect, Processed, Refused
from idempotent_consumers.testing import Harness, LikelyMistakeWarning, verify

from shared.idempotency.diagnostics.code_locations import place_of
from shared.testing.fakes.loop import RealIOError

from .apps import bank, body, queue_app

EFFECTS = [Effect(name="pay"), Effect(name="notify")]


@pytest.fixture(params=[True, False], ids=["real", "faked"])
def harness_of(request):
    return lambda handler: Harness(queue_app(handler, effects=EFFECTS), real_effects=request.param)


async def transfer(account, key, *, cents=1):
    return account


async def loops(message: dict, work):
    for seller in "xy":
        await work.effect("pay", partial(transfer, seller), request=seller)


async def gathers(message: dict, work):
    await asyncio.gather(*[work.effect("pay", partial(transfer, seller), request=None) for seller in "xy"])


async def mutates(message: dict, work):
    pay = partial(transfer, message)
    for seller in "xy":
        message["seller"] = seller
        await work.effect("pay", pay, request=message)


@pytest.mark.parametrize("handler", [loops, gathers, mutates])
async def test_a_loop_needs_keys(harness_of, handler):
    with pytest.raises(ValueError, match=r"twice with the same key.*key=item"):
        await harness_of(handler).send("in", body())


async def omits_the_request(message: dict, work):
    with suppress(Exception):
        await work.effect("pay", partial(transfer, "a"))
    work.upsert({"id": "paid"})


def omits_the_request_in_a_thread(message: dict, work):
    with suppress(Exception):
        work.effect("pay", partial(transfer, "a"))
    work.upsert({"id": "paid"})


@pytest.mark.parametrize("handler", [omits_the_request, omits_the_request_in_a_thread])
async def test_a_missing_request_shows_the_line_to_write_even_if_the_error_is_caught(harness_of, handler):
    harness = harness_of(handler)

    with pytest.raises(ValueError, match=r'Write work\.effect\("pay", \.\.\., request=data\)'):
        await harness.send("in", body())
    assert harness.calls() == []
    assert await harness.documents("accounts") == []


@pytest.mark.parametrize(
    ("wrong", "cause"),
    [
        (lambda: transfer("a", "key"), "got a coroutine"),
        (lambda: partial(transfer), "missing a required argument"),
        (lambda: partial(transfer, account="a"), "multiple values"),
        (lambda: partial(transfer, "a", cent=1), "unexpected keyword"),
        (lambda: None, "got NoneType"),
    ],
)
async def test_an_unusable_callable_is_a_bug_and_leaves_nothing_in_doubt(harness_of, wrong, cause):
    callables = [wrong(), partial(transfer, "a", cents=2)]

    async def handler(message: dict, work):
        with suppress(TypeError):
            await work.effect("pay", callables.pop(0), request=message)

    harness = harness_of(handler)
    with pytest.raises(TypeError, match=cause):
        await harness.send("in", body(), message_id="m")
    assert isinstance(await harness.redeliver("m"), Processed)
    assert [(call.args, call.kwargs) for call in harness.calls()] == [(("a",), {"cents": 2})]


@pytest.mark.parametrize(
    ("method", "args"),
    [("effect", ["pay", partial(transfer, "a")]), ("completed_effect", ["pay"]), ("get", ["x"]), ("find", [])],
)
async def test_a_missing_await_commits_nothing(harness_of, method, args):
    async def handler(message: dict, work):
        getattr(work, method)(*args)
        work.upsert({"id": "paid"})

    harness = harness_of(handler)
    with pytest.raises(RuntimeError, match=f"never awaited work.{method}"):
        await harness.send("in", body())
    assert await harness.documents("accounts") == []


async def test_a_missing_await_is_reported_instead_of_rejecting_the_message(harness_of):
    async def handler(message: dict, work):
        if work.get("seat"):
            raise Refused("Taken.")

    with pytest.raises(RuntimeError, match=r"never awaited work.get") as raised:
        await harness_of(handler).send("in", body())
    assert ".handler, line" in place_of(raised.value)


async def test_deleting_a_document_instead_of_its_id_names_the_remedy(harness_of):
    async def handler(message: dict, work):
        work.delete({"id": "seat"})

    outcome = await harness_of(handler).send("in", body())
    assert "not dict. Pass the document's id" in outcome.description


@pytest.mark.parametrize("looks", [True, False])
async def test_verify_finds_a_missing_refund(looks):
    async def handler(message: dict, work):
        if await work.get("seat"):
            if looks:
                await work.completed_effect("pay")
            await work.effect("notify", partial(transfer, "sold out"), request=message)
        else:
            work.create({"id": "seat", "receipt": await work.effect("pay", partial(transfer, "a"), request=message)})

    with pytest.raises(AssertionError, match="An effect is unaccounted for"):
        await verify(queue_app(handler, effects=EFFECTS), [("in", body())] * 2, schedules=0)


def blocking_transfer(result, key):
    return result


@pytest.mark.parametrize("result", [{"id": "t1"}, object()], ids=["json", "unstorable"])
async def test_a_real_blocking_call_names_the_remedy(result):
    async def handler(message: dict, work):
        await work.effect("pay", partial(blocking_transfer, result), request=message)

    harness = Harness(queue_app(handler, effects=EFFECTS), real_effects=True)
    with pytest.raises(TypeError, match=r"Effect pay ran synchronously.*`def` for the handler"):
        await harness.send("in", body())
    assert len(harness.calls("pay")) == 1


async def test_the_result_of_a_real_blocking_call_is_recorded():
    async def handler(message: dict, work):
        return await work.effect("pay", partial(blocking_transfer, "t1"), request=message)

    harness = Harness(queue_app(handler, effects=EFFECTS), real_effects=True)
    with pytest.raises(TypeError):
        await harness.send("in", body(), message_id="m")
    assert await harness.redeliver("m") == Processed("t1")
    assert len(harness.calls("pay")) == 1


@pytest.mark.parametrize("fakes", [{}, {"pay": "t1"}], ids=["placeholder", "fake"])
async def test_a_faked_call_of_a_plain_function_is_mentioned_once(fakes):
    async def handler(message: dict, work):
        await work.effect("pay", partial(blocking_transfer, "t1"), request=message)

    app = queue_app(handler, effects=EFFECTS)
    harness = Harness(app, effects=fakes)
    with pytest.warns(LikelyMistakeWarning, match="blocking_transfer.*`def` for the handler") as warned:
        outcomes = [await harness.send("in", body()) for _ in range(2)]
    assert [type(each) for each in outcomes] == [Processed, Processed]
    assert len(warned) == 1
    with pytest.warns(LikelyMistakeWarning, match="blocking_transfer"):
        await verify(app, [("in", body())], effects=fakes, schedules=0)


async def calls_a_lambda(message: dict, work):
    await work.effect("pay", lambda key: transfer("a", key), request=message)


async def calls_a_decorated_function(message: dict, work):
    @wraps(transfer)
    def logged(key):
        return transfer("a", key)

    await work.effect("pay", logged, request=message)


def blocks_its_own_thread(message: dict, work):
    work.effect("pay", partial(blocking_transfer, "a"), request=message)


@pytest.mark.parametrize("handler", [calls_a_lambda, calls_a_decorated_function, blocks_its_own_thread])
async def test_a_correct_plain_function_is_not_mentioned(harness_of, handler):
    with warnings.catch_warnings(record=True, action="always", category=LikelyMistakeWarning) as warned:
        assert isinstance(await harness_of(handler).send("in", body()), Processed)
    assert warned == []


async def post_with_httpx(url):
    async with httpx.AsyncClient(trust_env=False, verify=False) as client:  # noqa: S501 - it would load certificates
        await client.post(url)


async def post_with_aiohttp(url):
    async with aiohttp.ClientSession() as session:
        await session.post(url)


@pytest.fixture(params=["127.0.0.1", "localhost"])
def own_url(request):
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield f"http://{request.param}:{server.getsockname()[1]}/payments"


@pytest.mark.parametrize("post", [post_with_httpx, post_with_aiohttp])
async def test_a_real_effect_that_connects_is_told_to_mock_its_client(post, own_url):
    app, required_options = bank()
    client = app.dependency(lambda: post)

    @app.on_queue("in", **required_options, effects=EFFECTS)
    async def handler(message: dict, work):
        await work.effect("pay", lambda key: client.value(own_url), request=message)

    with pytest.raises(RealIOError, match=r"Effect 'pay' .* mock its client, as with dependencies=") as raised:
        await Harness(app, real_effects=True).send("in", body())
    assert "work.effect" not in str(raised.value)

    mocked = Harness(app, real_effects=True, dependencies={client: AsyncMock(return_value="paid")})
    assert isinstance(await mocked.send("in", body()), Processed)


@pytest.mark.parametrize("post", [post_with_httpx, post_with_aiohttp])
async def test_a_handler_that_connects_after_its_effect_is_told_to_use_an_effect(post, own_url):
    async def handler(message: dict, work):
        await work.effect("pay", partial(transfer, "a"), request=message)
        await post(own_url)

    with pytest.raises(RealIOError, match=r"The handler .* through work\.effect"):
        await Harness(queue_app(handler, effects=EFFECTS), real_effects=True).send("in", body())
