"""A request takes effect once although its function key changes, and only its own caller gets the response."""

import asyncio
from dataclasses import replace
from datetime import timedelta

import pytest
from hypothesis import given
from hypothesis import strategies as st

from shared.app import DeclarationError, IdempotentApp, Topology
from shared.idempotency import Delete, Doubtful, Effect, Ignore, NotPerformed, Refused
from shared.idempotency.effects.resolution import close_claim
from shared.idempotency.markers.request_marker import PREFIX
from shared.testing import Harness, Request, verify
from shared.testing.calls import CallKind

ORDER = {"shop": "north", "cents": 700}
CHARGE = {"effects": [Effect(name="charge")]}


async def add(order: dict, work):
    total = await work.get("total") or {"id": "total", "cents": 0}
    work.upsert(total | {"cents": total["cents"] + order["cents"]})
    return {"receipt": work.origin.key.digest}


async def charge_and_add(order: dict, work):
    await work.effect("charge", asyncio.sleep, request=order)
    return await add(order, work)


def app_for(handler=add, *, kind="container", **options):
    app = IdempotentApp(database="d", topology=Topology.from_json({}), strict=True)
    sales = getattr(app, kind)("sales", partition_key="/shop")
    app.on_http("orders", container=sales, partition="shop", **options)(handler)
    return app


def post(harness, function_key, order=ORDER, key="order-31", headers=None):
    headers = {"x-functions-key": function_key, **(headers or {})}
    return harness.request("POST", "orders", order, idempotency_key=key, headers=headers)


def problem_in(response):
    return response.status_code, response.json()["type"].rpartition(":")[2]


async def total(harness):
    return (await harness.get("sales", "north", "total"))["cents"]


def commits_of(harness):
    """Return the list to which the operations of each later commit are added."""
    store = harness._sandbox.stores["sales"]
    commit = store.commit
    commits = []

    async def record(partition, operations):
        commits.append(operations)
        return await commit(partition, operations)

    store.commit = record
    return commits


@pytest.mark.parametrize("kind", ["container", "table"])
@pytest.mark.parametrize("check_first", [False, True])
async def test_a_retry_with_a_rotated_key_changes_nothing_and_gets_no_receipt(kind, check_first):
    harness = Harness(app_for(kind=kind, check_first=check_first))
    first = await post(harness, "old")
    retry = await post(harness, "new")

    assert problem_in(retry) == (409, "already-processed")
    assert first.json()["receipt"] not in str(retry.json())
    assert await total(harness) == 700
    assert (await post(harness, "old")).json() == first.json()


async def test_a_new_request_still_takes_one_commit_and_no_read():
    async def create(order: dict, work):
        work.create({"id": "order"})

    harness = Harness(app_for(create))
    calls = []

    async def count(call):
        calls.append(call.kind)
        return await call.execute()

    harness._sandbox.gate = count
    await post(harness, "old")
    assert calls == [CallKind.COMMIT]
    assert problem_in(await post(harness, "new")) == (409, "already-processed")


async def test_a_conflict_on_a_document_is_not_taken_for_a_retry():
    async def create(order: dict, work):
        work.create({"id": "order"})

    harness = Harness(app_for(create))
    await post(harness, "old")
    assert problem_in(await post(harness, "old", key="order-32")) == (409, "already-exists")


async def test_a_retry_is_not_refused_because_of_its_own_first_try():
    async def reserve(order: dict, work):
        if await work.get("seat"):
            raise Refused("The seat is taken.")
        work.create({"id": "seat"})

    harness = Harness(app_for(reserve))
    await post(harness, "old")
    assert problem_in(await post(harness, "new")) == (409, "already-processed")


@pytest.mark.parametrize("other", [{"order": ORDER | {"cents": 50}}, {"key": "order-32"}])
async def test_partners_with_different_requests_are_both_served(other):
    harness = Harness(app_for())
    await post(harness, "acme")
    assert (await post(harness, "globex", **other)).status_code == 200


async def test_a_retry_may_differ_in_what_the_fingerprint_ignores():
    harness = Harness(app_for(fingerprint=Ignore("sentAt")))
    await post(harness, "old", ORDER | {"sentAt": 1})
    assert problem_in(await post(harness, "new", ORDER | {"sentAt": 2})) == (409, "already-processed")


@pytest.mark.parametrize(
    ("header", "options"),
    [("x-ms-client-principal-id", {}), ("x-user", {"caller": lambda request: request.headers["x-user"]})],
)
async def test_named_callers_may_send_equal_requests(header, options):
    harness = Harness(app_for(**options))
    for user in ("ann", "bob"):
        await post(harness, "gateway", headers={header: user})
    assert await total(harness) == 1400


async def test_the_request_marker_expires_with_the_marker():
    harness = Harness(app_for(retention=timedelta(days=2)))
    commits = commits_of(harness)
    await post(harness, "old")
    request_marker = commits[0][1].id

    await harness.advance(timedelta(days=2, seconds=1))
    assert await harness._sandbox.stores["sales"].memory.read("north", request_marker) is None


async def test_a_marker_without_a_request_marker_still_gives_its_response():
    """Earlier releases wrote only the marker. Meanwhile another function key may have taken the request marker."""
    harness = Harness(app_for())
    commits = commits_of(harness)
    first = await post(harness, "acme")
    [request_marker] = [write.id for write in commits[0] if write.id.startswith(PREFIX)]
    await harness._sandbox.stores["sales"].memory.commit("north", [Delete(request_marker, None)])

    assert (await post(harness, "acme")).json() == first.json()
    await post(harness, "globex")
    assert (await post(harness, "acme")).json() == first.json()


@pytest.mark.parametrize("is_id_reused", [False, True])
async def test_a_request_marker_whose_marker_is_gone_stops_no_request(is_id_reused):
    harness = Harness(app_for())
    commits = commits_of(harness)
    await post(harness, "old")
    await harness._sandbox.stores["sales"].memory.commit("north", [Delete(commits[0][0].id, None)])
    if is_id_reused:
        await post(harness, "old", ORDER | {"cents": 50})

    assert (await post(harness, "new")).status_code == 200


@pytest.mark.parametrize(
    ("handler", "options"),
    [(add, {}), (charge_and_add, CHARGE), (charge_and_add, {"effects": [Effect(name="charge", repeatable=True)]})],
)
async def test_concurrent_tries_with_different_keys_take_effect_once(handler, options):
    harness = Harness(app_for(handler, **options))
    responses = await asyncio.gather(*(post(harness, key) for key in ("one", "two", "three")))

    assert sorted(response.status_code for response in responses) == [200, 409, 409]
    assert await total(harness) == 700
    assert len(harness.calls()) == len(options)


async def test_a_call_of_an_unfinished_try_is_not_repeated_under_a_new_key():
    bugs = [KeyError("rate")]

    async def fails_once(order: dict, work):
        result = await charge_and_add(order, work)
        if bugs:
            raise bugs.pop()
        return result

    harness = Harness(app_for(fails_once, **CHARGE))
    with pytest.raises(KeyError):
        await post(harness, "old")
    await harness.advance(timedelta(hours=3))

    assert problem_in(await post(harness, "new")) == (500, "unaccounted")
    assert (await post(harness, "old")).status_code == 200
    assert len(harness.calls("charge")) == 1


async def test_a_request_that_an_operator_has_closed_is_not_made_under_a_new_key():
    async def fails(order: dict, work):
        await charge_and_add(order, work)
        raise Refused("Sold out.")

    harness = Harness(app_for(fails, **CHARGE))
    commits = commits_of(harness)
    await post(harness, "old")
    (declared,) = harness._sandbox._runtime.consumers.values()
    consumer = replace(declared.consumer, store=harness._sandbox.stores["sales"].memory)
    await close_claim(consumer, "north", commits[0][0].id)

    assert problem_in(await post(harness, "new")) == (409, "already-processed")
    assert len(harness.calls("charge")) == 1


async def test_a_new_key_takes_over_a_request_whose_call_did_not_happen():
    provider = {"is_up": False}

    def charge(_call):
        if not provider["is_up"]:
            raise NotPerformed("The provider is down.")

    harness = Harness(app_for(charge_and_add, **CHARGE), effects={"charge": charge})
    assert (await post(harness, "old")).status_code == 503
    provider["is_up"] = True

    assert (await post(harness, "new")).status_code == 200
    assert problem_in(await post(harness, "old")) == (409, "already-processed")
    assert await total(harness) == 700


@pytest.mark.parametrize("lost", [1, 2])
async def test_a_lost_response_to_the_claim_or_commit_does_not_lock_out_its_own_request(lost):
    harness = Harness(app_for(charge_and_add, **CHARGE))
    commits = commits_of(harness)

    async def lose(call):
        result = await call.execute()
        if call.kind is CallKind.COMMIT and len(commits) == lost:
            raise Doubtful("The connection broke.")
        return result

    harness._sandbox.gate = lose
    assert (await post(harness, "old")).status_code == 200
    assert len(harness.calls("charge")) == 1


@pytest.mark.parametrize(
    ("handler", "options"),
    [(add, {}), (charge_and_add, {"effects": [Effect(name="charge", keys_honoured_for=timedelta(days=1))]})],
)
async def test_crashes_and_races_apply_a_request_under_one_key_only(handler, options):
    requests = [
        Request("POST", "orders", ORDER, idempotency_key="order-31", headers={"x-functions-key": key})
        for key in ("old", "new")
    ]
    result = await verify(app_for(handler, **options), requests, schedules=40)
    assert result.outcomes["Processed"] > 0


@pytest.mark.parametrize("function_key", ["", "old"])
@pytest.mark.parametrize(("writes", "reads", "status"), [(98, 0, 200), (99, 0, 413), (97, 1, 200), (98, 1, 413)])
async def test_the_limit_of_writes_is_the_same_without_a_function_key(function_key, writes, reads, status):
    async def write(order: dict, work):
        if reads:
            await work.get("settings")
        for number in range(writes):
            work.create({"id": f"line-{number}"})

    assert (await post(Harness(app_for(write)), function_key)).status_code == status


@pytest.mark.parametrize("other", [{}, {"caller": None}, {"caller": lambda _: "ann"}])
def test_a_route_that_reads_headers_must_say_what_they_mean(other):
    with pytest.raises(DeclarationError, match="meaning=None"):
        Harness(app_for(headers=["X-Currency"], **other))


async def test_headers_without_a_meaning_are_not_compared():
    harness = Harness(app_for(headers=["X-Forwarded-For"], meaning=None))
    first = await post(harness, "old", headers={"X-Forwarded-For": "hop-1"})
    assert (await post(harness, "old", headers={"X-Forwarded-For": "hop-2"})).json() == first.json()


async def test_a_header_is_found_as_it_was_declared():
    def currency_of(delivery):
        return [delivery.headers.get("X-Currency")]

    harness = Harness(app_for(headers=["X-Currency"], meaning=currency_of))
    await post(harness, "old", headers={"x-currency": "EUR"})

    assert (await post(harness, "old", headers={"X-CURRENCY": "EUR"})).status_code == 200
    assert (await post(harness, "old", headers={"x-currency": "USD"})).status_code == 422


PLACES_OF_KEY = st.sampled_from(["header", "code", "Code", "CODE"])


@given(PLACES_OF_KEY, PLACES_OF_KEY, st.sampled_from(["first", "second"]))
async def test_a_function_key_names_its_client_wherever_the_host_accepts_it(first_place, second_place, second_key):
    harness = Harness(app_for())

    def send(place, key):
        query, headers = ("", {"x-functions-key": key}) if place == "header" else (f"&{place}={key}", {})
        return harness.request("POST", f"orders?page=1{query}", ORDER, idempotency_key="k", headers=headers)

    await send(first_place, "first")
    retry = await send(second_place, second_key)
    assert (retry.status_code, await total(harness)) == (200 if second_key == "first" else 409, 700)


@pytest.mark.parametrize(("order", "cents"), [(ORDER, 700), (ORDER | {"cents": 50}, 750)], ids=["a retry", "another"])
async def test_a_key_in_capitals_gets_only_the_same_request_that_was_recorded_as_anonymous(order, cents):
    """Releases up to 0.16.0 took a client that sent `?Code=` for anonymous."""
    harness = Harness(app_for())
    await harness.request("POST", "orders", ORDER, idempotency_key="k")

    response = await harness.request("POST", "orders?Code=first", order, idempotency_key="k")
    assert (response.status_code, await total(harness)) == (200, cents)
