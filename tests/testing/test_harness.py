"""Tests `Harness`, which runs an app in memory."""

import asyncio
import warnings
from datetime import timedelta
from decimal import Decimal
from itertools import count

import pytest
from idempotent_consumers import (
    ApplicationProperty,
    Duplicate,
    Effect,
    Ignore,
    Occurrence,
    Processed,
    Reason,
    Refused,
    Rejected,
    SystemProperty,
    TransientFailure,
)
from idempotent_consumers.app import Topology
from idempotent_consumers.testing import Harness, LikelyMistakeWarning
from pydantic import BaseModel

from shared.stores.memory import MemoryStore

from .apps import add, bank, body, cloud_event, deposit, queue_app, real_call


async def test_copies_are_duplicates_until_the_marker_expires():
    harness = Harness(queue_app(deposit))
    assert await harness.send("in", body(), message_id="m1") == Processed(5)
    assert await harness.redeliver("m1") == Duplicate(5, harness.now)
    assert await harness.documents("accounts") == [{"id": "balance", "account": "a", "cents": 5}]
    await harness.advance(timedelta(days=400))
    assert await harness.send("in", body(), message_id="m1") == Processed(10)


@pytest.fixture
def visited(monkeypatch):
    """The ids of the documents that the stores in memory look at."""
    ids = []
    unexpired = MemoryStore._unexpired

    def visit(store, documents, id):
        ids.append(id)
        return unexpired(store, documents, id)

    monkeypatch.setattr(MemoryStore, "_unexpired", visit)
    return ids


async def test_a_message_that_uses_find_costs_the_same_however_many_markers_there_are(visited):
    async def handler(message: dict, work):
        await work.find({"type": "limit"})
        await deposit(message, work)

    harness = Harness(queue_app(handler))
    costs = []
    for _ in range(30):
        visited.clear()
        assert isinstance(await harness.send("in", body()), Processed)
        costs.append(len(visited))

    assert costs[-1] == costs[5]


async def test_get_reads_only_its_document(visited):
    async def handler(message: dict, work):
        work.create({"id": f"entry-{message['cents']}"})

    harness = Harness(queue_app(handler))
    for cents in range(1, 10):
        await harness.send("in", {"account": "a", "cents": cents})
    visited.clear()

    assert await harness.get("accounts", "a", "entry-7") == {"id": "entry-7", "account": "a"}
    assert visited == ["entry-7"]
    for missing in ("entry-0", "", "a/b", 7, ["entry-7"]):
        assert await harness.get("accounts", "a", missing) is None
    assert await harness.get("accounts", "b", "entry-7") is None


async def test_harnesses_share_nothing():
    app = queue_app(deposit)
    assert [await Harness(app).send("in", body(), message_id="m1") for _ in range(2)] == [Processed(5)] * 2


@pytest.mark.parametrize(("session", "first_runs"), [(None, [5, 5, 5]), ("a", [5, 10, 15])])
async def test_gathered_sends_race_unless_they_share_a_session(session, first_runs):
    runs = []

    async def handler(message: dict, work):
        runs.append(await deposit(message, work))

    harness = Harness(queue_app(handler, sessions=bool(session)))
    await asyncio.gather(*(harness.send("in", body(), session_id=session) for _ in range(3)))
    assert runs[:3] == first_runs
    assert (await harness.get("accounts", "a", "balance"))["cents"] == 15


async def test_models_with_decimals_can_be_seeded_and_sent():
    class Price(BaseModel):
        id: str
        account: str
        amount: Decimal

    async def handler(message: Price, work):
        return message.amount + Decimal((await work.get("p"))["amount"])

    harness, price = Harness(queue_app(handler)), Price(id="p", account="a", amount=Decimal("0.10"))
    await harness.seed("accounts", "a", price)
    assert await harness.send("in", price) == Processed("0.20")


@pytest.mark.parametrize("decorator", ["on_queue", "on_event_hub", "on_http"])
async def test_a_bug_is_raised_at_once_with_its_traceback(decorator):
    app, required_options = bank()
    runs = []

    @getattr(app, decorator)("in", **required_options)
    async def buggy(message: dict, work):
        runs.append(message)
        return message["typo"]

    harness = Harness(app)
    with pytest.raises(KeyError, match="typo") as raised:
        await (harness.request("POST", "in", body()) if decorator == "on_http" else harness.send("in", body()))
    assert (raised.traceback[-1].name, len(runs)) == ("buggy", 1)


async def test_a_bug_in_building_a_response_is_raised():
    app, required_options = bank()
    app.on_http("in", **required_options, respond=lambda result: 1 / 0)(deposit)
    with pytest.raises(ZeroDivisionError):
        await Harness(app).request("POST", "in", body())


@pytest.mark.parametrize("decorator", ["on_queue", "on_event_hub"])
async def test_rejections_are_listed(decorator):
    app, required_options = bank()
    getattr(app, decorator)("in", **required_options)(deposit)
    harness = Harness(app)
    await harness.send("in", b"{", message_id="bad")
    await harness.send("in", body(), message_id="")
    assert [each.reason for each in harness.rejected()] == [Reason.MALFORMED, Reason.NO_STABLE_KEY]


async def test_waiting_takes_virtual_time():
    async def handler(message: dict, work):
        await asyncio.sleep(100)
        raise TransientFailure("Down.")

    harness = Harness(queue_app(handler))
    start = harness.now
    with pytest.raises(TransientFailure):
        await harness.send("in", body())
    assert harness.now - start >= timedelta(seconds=200)


async def test_a_handler_can_wait_for_an_event_that_the_test_sets():
    entered, release = asyncio.Event(), asyncio.Event()

    async def handler(message: dict, work):
        entered.set()
        return await release.wait()

    sending = asyncio.create_task(Harness(queue_app(handler)).send("in", body()))
    await entered.wait()
    release.set()
    assert await sending == Processed(True)


async def test_network_calls_are_refused(unused_tcp_port):
    async def handler(message: dict, work):
        await asyncio.open_connection("127.0.0.1", unused_tcp_port)

    with pytest.raises(RuntimeError, match="mock a call"):
        await Harness(queue_app(handler)).send("in", body())


@pytest.mark.parametrize(("route", "balances"), [(True, [[1], [101]]), (False, [[], []])])
async def test_published_messages_reach_matching_subscribers_when_due(route, balances):
    app, required_options = bank()
    events = app.topic("events")
    app.on_subscription("events", "credits", subject="Credit", **required_options)(deposit)

    @app.on_queue("in", **required_options, publishes=[events])
    async def announce(message: dict, work):
        work.publish(events.message(body(1), subject="Credit"))
        work.publish(events.message(body(10), subject="Other"))
        work.publish(events.message(body(100), subject="Credit", delay=timedelta(hours=1)))

    harness = Harness(app, route=route)
    await harness.send("in", body())
    assert [each.json()["cents"] for each in harness.published("events")] == [1, 10, 100]
    assert harness.published(events) == harness.published("events")
    for expected in balances:
        assert [each["cents"] for each in await harness.documents("accounts", "a")] == expected
        await harness.advance(timedelta(hours=1))


async def test_requests_reach_http_routes_webhooks_and_the_health_check():
    app, required_options = bank()
    app.on_http("accounts/{account}/deposits", **required_options, status=201)(deposit)
    app.on_webhook("hook", allowed_origins=["bank"], **required_options, function_name="hook")(deposit)
    app.health()
    harness = Harness(app)
    for replayed in (None, "true"):
        response = await harness.request("POST", "/api/accounts/a/deposits", body(), idempotency_key="k")
        assert (response.status_code, response.json(), response.headers.get("Idempotent-Replayed")) == (
            201,
            5,
            replayed,
        )
        assert (await harness.request("POST", "hook", cloud_event("1", body(7)))).status_code == 204
    assert (await harness.request("POST", "accounts/a/deposits", body(), idempotency_key="")).status_code == 400
    assert (await harness.get("accounts", "a", "balance"))["cents"] == 12
    assert (await harness.request("GET", "health")).status_code == 200


async def test_a_timer_runs_once_for_each_due_time():
    app, required_options = bank()

    @app.on_timer("0 0 12 * * *", name="daily", container=required_options["container"])
    async def add_interest(message: Occurrence, work):
        return await add(work, 1)

    harness = Harness(app)
    assert await harness.run_timer("daily") == [Processed(1)]
    assert await harness.run_timer("daily") == [Duplicate(1, harness.now)]
    assert await harness.run_timer("daily", harness.now + timedelta(days=1)) == [Processed(2)]


def billing(tenants):
    """Return an app whose timer publishes a bill for each tenant, which a second consumer books."""
    app, required_options = bank()
    bills = app.queue("bills")

    async def due(now):
        for tenant in tenants():
            yield Occurrence("billing", now, step=str(tenant))

    options = required_options | {"partition": "step"}

    @app.on_timer("0 0 12 * * *", name="billing", due=due, publishes=[bills], **options)
    async def bill(message: Occurrence, work):
        work.publish(bills.message(body(account=message.step)))

    app.on_queue("bills", **required_options)(deposit)
    return app


async def test_a_timer_runs_1200_steps_that_each_publish_a_message():
    harness = Harness(billing(lambda: range(1200)))
    assert await harness.run_timer("billing") == [Processed(None)] * 1200
    assert [document["cents"] for document in await harness.documents("accounts")] == [5] * 1200


async def test_a_timer_that_never_stops_yielding_fails_the_test(monkeypatch):
    monkeypatch.setattr("shared.timers.due._ENOUGH_STEPS", 2)
    monkeypatch.setattr("shared.timers.due._MAX_STEPS_WITHOUT_DEADLINE", 3)
    with pytest.raises(TransientFailure, match="The run stopped after 3 occurrences"):
        await Harness(billing(count)).run_timer("billing")


async def test_a_handler_that_publishes_to_itself_is_reported_as_a_cycle():
    app, required_options = bank()
    again = app.queue("again")

    @app.on_queue("again", publishes=[again], **required_options)
    async def repeat(message: dict, work):
        work.publish(again.message(body(account=str(int(message["account"]) + 1))))

    with pytest.raises(RuntimeError, match="Look for a cycle"):
        await Harness(app).send("again", body(account="0"))


async def pay(message: dict, work):
    try:
        return await work.effect("charge", real_call, request=message)
    except Refused:
        return "declined"


@pytest.mark.parametrize(
    ("effects", "result"),
    [
        ({}, {"paid": True}),
        ({"charge": {"paid": False}}, {"paid": False}),
        ({"charge": lambda call: asyncio.sleep(1, {"paid": call.message["cents"] > 9})}, {"paid": False}),
        ({"charge": Refused("No.")}, "declined"),
        ({"charge": Refused}, "declined"),
    ],
)
async def test_a_fake_effect_gives_its_result_and_is_not_repeated_on_redelivery(effects, result):
    harness = Harness(queue_app(pay, effects=[Effect(name="charge", result_shape={"paid": bool})]), effects=effects)
    assert await harness.send("in", body(), message_id="m1") == Processed(result)
    await harness.redeliver("m1")
    assert [call.message for call in harness.calls("charge")] == [body()]


async def test_real_effects_with_a_replaced_dependency_and_a_setting():
    app, required_options = bank()
    client, region = app.dependency(lambda: real_call), app.setting("Region")

    @app.on_queue("in", **required_options, effects=[Effect(name="charge")])
    async def handler(message: dict, work):
        return await work.effect("charge", client.value, request=message)

    fakes = {client: lambda key: asyncio.sleep(0, region.value)}
    harness = Harness(app, real_effects=True, dependencies=fakes, settings={"Region": "west"})
    assert await harness.send("in", body()) == Processed("west")


async def test_a_misspelt_name_is_an_error():
    harness = Harness(queue_app(deposit))
    for call in (harness.published, harness.calls):
        with pytest.raises(LookupError, match="typo"):
            call("typo")
    for call in (harness.documents, harness.redeliver, harness.run_timer, lambda path: harness.request("GET", path)):
        with pytest.raises(LookupError, match="typo"):
            await call("typo")


async def test_a_session_queue_needs_a_session_id():
    with pytest.raises(ValueError, match="session_id"):
        await Harness(queue_app(deposit, sessions=True)).send("in", body())


async def test_close_closes_dependencies():
    app, required_options = bank()
    closed = []
    client = app.dependency(lambda: "client", close=lambda value: asyncio.to_thread(closed.append, value))

    @app.on_queue("in", **required_options)
    async def handler(message: dict, work):
        return client.value

    harness = Harness(app)
    await harness.send("in", body())
    await harness.close()
    assert closed == ["client"]


async def test_hierarchical_and_numeric_partition_keys_are_supported():
    app, _ = bank()
    users = app.container("users", partition_key=["/account", "/user:number"])
    app.on_queue("in", container=users, partition=lambda delivery: ("a", 7))(deposit)
    harness = Harness(app)
    await harness.seed("users", ("a", 7), {"id": "balance", "cents": 1})
    await harness.send("in", body())
    assert (await harness.get("users", ("a", 7), "balance"))["cents"] == 6


def forwarding_app(**options):
    app, required_options = bank()
    out = app.queue("out")
    app.on_queue(out, **required_options)(deposit)

    @app.on_queue("in", **required_options, publishes=[out])
    async def forward(message: dict, work):
        work.publish(out.message(message, **options))

    return app


async def test_a_message_that_duplicate_detection_drops_is_listed_and_mentioned():
    harness = Harness(forwarding_app(message_id="one"))
    await harness.send("in", body(5))
    await harness.advance(timedelta(minutes=9))
    with pytest.warns(LikelyMistakeWarning, match="drops the second"):
        await harness.send("in", body(7))
    assert ((await harness.get("accounts", "a", "balance"))["cents"], len(harness.published())) == (5, 2)


LISTED = {"queues": {"in": {}}}
"""A queue that the topology lists has duplicate detection, even if its consumer has `identity=`."""


def invoice_app(decorator="on_queue", *names, topology=None, **options):
    topology = topology or (LISTED if decorator == "on_queue" else {})
    app, required_options = bank(strict=True, topology=Topology.from_json(topology))
    getattr(app, decorator)("in", *names, **required_options, **{"identity": "invoice"} | options)(deposit)
    return app


def drops_in(recwarn):
    return [str(each.message) for each in recwarn if "Service Bus would drop it" in str(each.message)]


FIRST, SECOND = {"body": body(invoice="i1")}, {"body": body(invoice="i2")}
BY_TYPE, BY_PROPERTY = ("invoice", SystemProperty("subject")), ApplicationProperty("Invoice")
NO_DETECTION = {"duplicateDetectionHistoryTimeWindow": None}


@pytest.mark.parametrize(("invoice", "mentions"), [("i1", 0), ("i2", 1)], ids=["a copy", "another message"])
async def test_a_message_that_overtakes_the_first_is_mentioned_only_if_it_is_no_copy(invoice, mentions, recwarn):
    app, options = bank(topology=Topology.from_json(LISTED))

    @app.on_queue("in", **options, identity="invoice")
    async def read(message: dict, work):
        for number in range(work.delivery.properties["reads"]):
            await work.get(str(number))

    harness = Harness(app)
    await asyncio.gather(
        harness.send("in", body(invoice="i1"), message_id="m", properties={"reads": 9}),
        harness.send("in", body(invoice=invoice), message_id="m", properties={"reads": 0}),
    )
    assert len(drops_in(recwarn)) == mentions


@pytest.mark.parametrize(
    ("app", "first", "second", "minutes", "is_mentioned"),
    [
        (invoice_app(), FIRST, SECOND, 9, True),
        (invoice_app("on_subscription", "billing"), FIRST, SECOND, 0, True),
        (invoice_app(identity=BY_TYPE), FIRST | {"subject": "Placed"}, FIRST | {"subject": "Paid"}, 0, True),
        (invoice_app(identity=BY_PROPERTY), *(FIRST | {"properties": {"Invoice": n}} for n in "12"), 0, True),
        (invoice_app(identity=None), FIRST, {"body": body(account="b")}, 0, True),
        (invoice_app(), {"body": b"[" * 100_000}, SECOND, 0, True),
        (invoice_app(), FIRST, SECOND, 10, False),
        (invoice_app(), FIRST, SECOND | {"message_id": "another"}, 0, False),
        (invoice_app(topology={"queues": {"in": NO_DETECTION}}), FIRST, SECOND, 0, False),
        (invoice_app("on_event_hub", topology={"queues": {"in": {}}}), FIRST, SECOND, 0, False),
    ],
)
async def test_a_processed_message_is_mentioned_if_duplicate_detection_would_drop_it(
    app, first, second, minutes, is_mentioned, recwarn
):
    harness = Harness(app)
    await harness.send("in", message_id="order-1", **first)
    await harness.advance(timedelta(minutes=minutes))
    assert isinstance(await harness.send("in", **{"message_id": "order-1"} | second), Processed)
    assert ["'order-1'" in each for each in drops_in(recwarn)] == [True] * is_mentioned


async def test_a_message_that_the_app_does_not_process_is_not_mentioned(recwarn):
    harness = Harness(invoice_app(fingerprint=Ignore("sent")))
    bodies = [body(invoice="i1", sent=1), body(invoice="i1", sent=2), body(7, invoice="i1")]
    outcomes = [await harness.send("in", each, message_id="order-1") for each in bodies]
    assert ([type(each) for each in outcomes], drops_in(recwarn)) == ([Processed, Duplicate, Rejected], [])


async def test_a_true_copy_is_not_mentioned_even_if_it_is_processed(recwarn):
    app, required_options = bank()
    for name in ("billing", "shipping"):
        app.on_subscription("in", name, **required_options, function_name=name)(deposit)
    harness = Harness(app)
    assert await harness.send("in/billing", body(), message_id="m1") == Processed(5)
    assert await harness.send("in/shipping", '{"cents":5,"account":"a"}', message_id="m1") == Processed(10)
    assert drops_in(recwarn) == []


@pytest.mark.parametrize(("cents", "mentions"), [(5, 0), (7, 1)])
async def test_a_sent_message_is_compared_with_a_published_one(cents, mentions, recwarn):
    harness = Harness(forwarding_app(message_id="one"), route=False)
    await harness.send("in", body(5))
    assert await harness.send("out", body(cents), message_id="one") == Processed(cents)
    assert len(drops_in(recwarn)) == mentions


async def test_the_mention_does_not_fail_a_test_that_turns_warnings_into_errors():
    harness = Harness(invoice_app())
    with warnings.catch_warnings(record=True, action="error") as shown:
        outcomes = [await harness.send("in", message_id="order-1", **each) for each in (FIRST, SECOND)]
    assert (outcomes, len(drops_in(shown))) == ([Processed(5), Processed(10)], 1)


@pytest.mark.parametrize(
    ("constraint", "accepted", "refused"),
    [
        ("int", "2147483647", "2147483648"),
        ("long", "2147483648", "1e3"),
        ("int:min(1)", "1", "0"),
        ("max(5)", "-1", "6"),
        ("range(-2,2)?", "-2", "3"),
        ("length(2)", "ab", "abc"),
        ("minlength(2):maxlength(3)", "abc", "a"),
        ("bool", "True", "1"),
        ("regex(^(a|b){{2}}$)", "aB", "abb"),
    ],
)
async def test_a_value_that_fails_a_route_constraint_does_not_match(constraint, accepted, refused):
    app, required_options = bank()
    app.on_http(f"items/{{value:{constraint}}}", **required_options, function_name="constrained", status=201)(deposit)
    assert (await Harness(app).request("POST", f"items/{accepted}", body())).status_code == 201
    with pytest.raises(LookupError, match="no route"):
        await Harness(app).request("POST", f"items/{refused}", body())
