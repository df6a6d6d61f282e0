"""A failed call stays owed if the handler catches its exception, and is in doubt if its response was lost."""

import asyncio
import urllib.error
from contextlib import suppress
from http.client import RemoteDisconnected

import aiohttp
import httpx
import pytest
import requests
import urllib3

from shared.app import IdempotentApp
from shared.idempotency import Effect, NotPerformed, Processed, Reason, Refused, TransientFailure
from shared.idempotency.effects.lost_responses import is_not_performed
from shared.testing import Harness
from tests.support.counter import delivery
from tests.support.effect_bench import EffectBench, ending, virtual_time

PARCEL = {"depot": "north"}


def caused(error, *causes):
    """Return `error`, as if each of these exceptions had been raised while the next one was handled."""
    for effect, cause in zip((error, *causes), causes, strict=False):
        effect.__context__ = cause
    return error


def harness_for(handler):
    app = IdempotentApp(database="post", strict=False)
    depots = app.container("depots", partition_key="/depot")
    app.on_queue("parcels", container=depots, partition="depot", effects=[Effect(name="label")])(handler)
    return Harness(app, real_effects=True)


@virtual_time
async def test_a_swallowed_failure_commits_nothing_and_keeps_the_providers_delay():
    bench = EffectBench()
    ship = bench.call("ship", before=[NotPerformed("429", retry_after=700)])

    async def order(message, work):
        with suppress(Exception):
            await work.effect("ship", ship, request=message)

    consumer = bench.running(order)
    with pytest.raises(TransientFailure, match="raise Refused") as raised:
        await consumer.consume(delivery(), retry_budget=0)

    assert (raised.value.retry_after, raised.value.from_provider) == (700, True)
    assert (await consumer.consume(delivery(attempt=2)), bench.done) == (Processed(None), ["ship"])


async def test_a_def_handler_that_swallows_a_failure_is_retried():
    failures = [NotPerformed("429")]
    labels = []

    def label(key):
        if failures:
            raise failures.pop()
        labels.append(key)

    def handler(parcel: dict, work):
        with suppress(NotPerformed):
            work.effect("label", label, request=parcel)

    assert await harness_for(handler).send("parcels", PARCEL) == Processed(None)
    assert len(labels) == 1


@pytest.mark.parametrize(
    ("failure", "declared", "made"),
    [
        (NotPerformed("No connection."), {}, ["ship"]),
        (TransientFailure("504"), {}, []),
        (Refused("No such address."), {}, ["refund"]),
        (NotPerformed("No connection."), {"repeatable": True}, ["refund"]),
    ],
    ids=["not performed", "in doubt", "refused", "repeatable"],
)
@virtual_time
async def test_a_fallback_runs_only_after_a_refusal_or_a_repeatable_call(failure, declared, made):
    bench = EffectBench()
    ship = bench.call("ship", before=[failure])

    async def order(message, work):
        try:
            await work.effect("ship", ship, request=message)
        except (TransientFailure, Refused):
            await work.effect("refund", bench.call("refund"), request="refund")

    outcome = await bench.running(order, **declared).consume(delivery())
    assert (ending(outcome), bench.done) == ("Processed" if made else "Uncertain", made)


@virtual_time
async def test_a_call_that_was_held_back_is_owed_too():
    bench = EffectBench()
    charge = bench.call("charge", before=[NotPerformed("429")])

    async def order(message, work):
        calls = work.effect("charge", charge, request=message), work.effect("ship", bench.call("ship"), request="ship")
        charged, _ = await asyncio.gather(*calls, return_exceptions=True)
        if isinstance(charged, NotPerformed):
            await work.effect("charge", charge, request=message)

    assert await bench.running(order).consume(delivery()) == Processed(None)
    assert bench.done == ["charge", "ship"]


@pytest.mark.parametrize(
    "causes",
    [
        [requests.ConnectionError(), urllib3.exceptions.ProtocolError(), RemoteDisconnected()],
        [requests.ReadTimeout()],
        [httpx.RemoteProtocolError("closed")],
        [httpx.ReadError("reset")],
        [aiohttp.ServerDisconnectedError()],
        [aiohttp.ClientOSError()],
        [aiohttp.SocketTimeoutError()],
        [ConnectionResetError()],
        [TimeoutError()],
    ],
    ids=repr,
)
def test_a_lost_response_is_recognised(causes):
    assert not is_not_performed(caused(NotPerformed("No connection."), *causes))


@pytest.mark.parametrize(
    "causes",
    [
        [],
        [requests.ConnectionError(), urllib3.exceptions.NewConnectionError(None, ""), ConnectionRefusedError()],
        [requests.ConnectTimeout(), TimeoutError()],
        [requests.HTTPError("429")],
        [httpx.ConnectTimeout("slow"), TimeoutError()],
        [aiohttp.ClientConnectorError(None, ConnectionResetError()), ConnectionResetError()],
        [aiohttp.ConnectionTimeoutError()],
        [urllib.error.URLError("slow"), TimeoutError()],
    ],
    ids=lambda causes: ", ".join(type(cause).__name__ for cause in causes),
)
def test_a_failure_to_connect_is_no_lost_response(causes):
    assert is_not_performed(caused(NotPerformed("No connection."), *causes))


def test_an_exception_that_is_its_own_cause_is_no_lost_response():
    error = NotPerformed("No connection.")
    error.__cause__ = error
    assert is_not_performed(error)


@pytest.mark.parametrize("kind", ["async def", "def"])
@pytest.mark.parametrize(("keeps_cause", "calls", "end"), [(True, 1, "Uncertain"), (False, 2, "Processed")])
async def test_not_performed_after_a_lost_response_is_in_doubt_unless_raised_from_none(kind, keeps_cause, calls, end):
    keys = []

    def label(key):
        keys.append(key)
        if len(keys) == 1:
            raise NotPerformed("No connection.") from (httpx.ReadTimeout("slow") if keeps_cause else None)

    async def async_label(key):
        label(key)

    def handler(parcel: dict, work):
        work.effect("label", label, request=parcel)

    async def async_handler(parcel: dict, work):
        await work.effect("label", async_label, request=parcel)

    outcome = await harness_for(handler if kind == "def" else async_handler).send("parcels", PARCEL)

    assert (ending(outcome), len(keys)) == (end, calls)
    assert not keeps_cause or "from None" in outcome.description


async def test_a_once_function_stops_after_a_lost_response():
    app = IdempotentApp()
    runs = []

    @app.once("label", identity=str, fingerprint="content", in_doubt="stop_on_error")
    async def label(parcel):
        runs.append(parcel)
        raise NotPerformed("No connection.") from httpx.ReadTimeout("slow")

    harness = Harness(app)
    for _ in range(2):
        with suppress(Exception):
            await harness.call(label, "parcel-1")

    assert runs == ["parcel-1"]
    assert {rejected.reason for rejected in harness.rejected()} == {Reason.UNCERTAIN}
