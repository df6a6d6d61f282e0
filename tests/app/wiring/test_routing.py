"""Several handlers on one source, chosen by the message's type."""

import asyncio
import json
import threading
from enum import StrEnum
from typing import Annotated, Literal

import azure.functions as func
import pytest
from pydantic import BaseModel, Field

from shared.app import (
    Adapters,
    DeclarationError,
    IdempotentApp,
    IdempotentBlueprint,
    Runtime,
    Topology,
    declarations_of,
)
from shared.app.key_changes.changes import compare_keys
from shared.app.key_changes.records import key_records
from shared.idempotency import (
    ApplicationProperty,
    BodyField,
    Delivery,
    DeliveryEnded,
    Duplicate,
    Effect,
    Handler,
    Header,
    Ignored,
    Processed,
    Reason,
    Stale,
    State,
    SyncUnitOfWork,
    SystemProperty,
    UnitOfWork,
    Versions,
)
from shared.idempotency.config.routing import Routing
from shared.idempotency.diagnostics.mistakes import warn_once
from shared.idempotency.processing.identification import partition_of
from shared.operations.failed_messages.copies.prediction import Advice, predict, read_only
from shared.operations.failed_messages.identification import deliveries_of, key_of
from shared.operations.replay.files import files_at
from shared.operations.replay.inputs import delivered_subjects
from shared.operations.replay.journal import Journal
from shared.operations.replay.lines import LineReader
from shared.operations.replay.replay import Replay
from shared.stores.memory import MemoryStore
from shared.telemetry.ends import End, end_in
from shared.testing import Harness, Message, verify
from tests.support.faulty_store import FaultyStore


class Deposited(BaseModel):
    account: str
    cents: int


class Withdrawn(Deposited):
    pass


class Closed(BaseModel):
    number: str


BODY = {"account": "a", "cents": 500}


def deposited(message: Deposited, work: SyncUnitOfWork):
    balance = work.get("balance") or {"id": "balance", "cents": 0}
    work.upsert(balance | {"cents": balance["cents"] + message.cents})
    return balance["cents"] + message.cents


async def withdrawn(message: Withdrawn, work: UnitOfWork):
    balance = await work.get("balance") or {"id": "balance", "cents": 0}
    work.upsert(balance | {"cents": balance["cents"] - message.cents})
    return balance["cents"] - message.cents


async def closed(message: Closed, work: UnitOfWork):
    work.upsert({"id": "closed"})


def declare(app, handler, on="queue", **options):
    options.setdefault("container", app.container("accounts", partition_key="/account"))
    source = ("events", "ledger") if on == "subscription" else ("ledger",)
    getattr(app, f"on_{on}")(*source, **{"partition": "account", **options})(handler)
    return app


def new_app(**options):
    return IdempotentApp(**{"database": "bank", "strict": True, "topology": Topology(), **options})


def ledger(on="queue", app=None, both=None, **second):
    app = declare(app or new_app(), deposited, on, subject="Deposited", **both or {})
    return declare(app, withdrawn, on, **{"subject": ["Withdrawn", "Fee"], **(both or {}), **second})


def running(app, store=None, events=None):
    store = store or FaultyStore(MemoryStore("account"))
    runtime = Runtime(app, {}, Adapters(store=lambda _: store, hook=(events if events is not None else []).append))
    (declared,) = runtime.consumers.values()
    return declared, store


def delivery(id, subject, body=BODY, **fields):
    body = body if isinstance(body, bytes) else json.dumps(body).encode()
    return Delivery(source="ledger", message_id=id, subject=subject, body=body, **fields)


def event(kind):
    return {"specversion": "1.0", "id": "1", "source": "bank", "type": kind, "data": BODY}


def rules(*subjects, **settings):
    by_name = {f"r{number}": {"correlationFilter": {"label": each}} for number, each in enumerate(subjects)}
    return Topology.from_json({"topics": {"events": {"subscriptions": {"ledger": {"rules": by_name, **settings}}}}})


@pytest.mark.parametrize(("on", "source"), [("queue", "ledger"), ("event_hub", "ledger"), ("subscription", "events")])
async def test_each_type_reaches_its_own_handler_through_one_function(on, source):
    app = ledger(on)
    harness = Harness(app)

    assert await harness.send(source, BODY, subject="Deposited", message_id="1") == Processed(500)
    assert await harness.send(source, BODY | {"cents": 200}, subject="Withdrawn") == Processed(300)
    assert await harness.send(source, BODY | {"cents": 1}, subject="Fee") == Processed(299)
    assert isinstance(await harness.redeliver("1"), Duplicate)
    assert [each.get_function_name() for each in app.get_functions()] == [
        "events_ledger" if on == "subscription" else "ledger",
        "purge_copies",
    ]


async def test_a_webhook_routes_by_a_header_and_collects_the_headers_of_every_handler():
    app = declare(new_app(), deposited, "webhook", subject="in", identity=Header("X-In"))
    declare(app, withdrawn, "webhook", subject="out", identity=Header("X-Out"), subject_from=Header("X-Type"))
    declare(app, closed, "webhook", subject="end", identity="number", partition="number", ignore=["ping"])
    harness = Harness(app)

    for headers in ({"X-Type": "in", "X-In": "1"}, {"X-Type": "out", "X-Out": "2"}, {"X-Type": "ping"}):
        assert (await harness.request("POST", "ledger", BODY, headers=headers)).status_code == 204
    await harness.request("POST", "ledger", {"number": "a"}, headers={"X-Type": "end"})

    assert harness.rejected() == []
    assert {each["id"]: each.get("cents") for each in await harness.documents("accounts")} == {
        "balance": 0,
        "closed": None,
    }


@pytest.mark.parametrize("sessions", [False, True])
async def test_an_ignored_message_is_counted_without_parsing_a_key_or_a_request(sessions):
    events = []
    declared, store = running(ledger(ignore=["ping", "customer.*"], sessions=sessions), events=events)

    outcomes = await declared.consumer.consume_all([delivery(None, "ping", b"?"), delivery("1", "customer.created")])

    assert [type(each) for each in outcomes] == [Ignored, Ignored]
    assert isinstance(outcomes[0], Stale)
    assert [end_in(each) for each in events if isinstance(each, DeliveryEnded)] == [End.IGNORED] * 2
    assert store.calls == []


async def test_an_unknown_type_is_rejected_with_its_name_as_bounded_text():
    harness = Harness(ledger(ignore=["p?ng"]))

    assert "'ping'" in (await harness.send("ledger", BODY, subject="ping")).description
    long = await harness.send("ledger", BODY, subject="\x1b[2J\n" + "x" * 5000)
    assert long.reason is Reason.MALFORMED
    assert long.description.isprintable()
    assert len(long.description) < 300


async def test_ignoring_every_other_type_still_rejects_a_message_without_one():
    harness = Harness(ledger(ignore=["*"], subject_from=BodyField("type")))

    assert await harness.send("ledger", BODY | {"type": "Deposited"}, subject="Fee") == Processed(500)
    assert isinstance(await harness.send("ledger", {"type": 7}), Ignored)
    assert "no type" in (await harness.send("ledger", BODY)).description
    assert "select one item" in (await harness.send("ledger", BODY | {"type": ["Deposited"]})).description
    assert (await harness.send("ledger", b"{")).reason is Reason.MALFORMED


TYPE = ApplicationProperty("type")
DEPOSITED_IN_BASE64 = "RGVwb3NpdGVk"


@pytest.mark.parametrize("ignore", [[], ["*"], ["R*"]], ids=str)
@pytest.mark.parametrize(("on", "source"), [("queue", "ledger"), ("event_hub", "ledger"), ("subscription", "events")])
async def test_a_type_reaches_its_handler_from_a_text_or_a_binary_property(on, source, ignore):
    harness = Harness(ledger(on, subject_from=TYPE, ignore=ignore))

    def send(id, kind):
        return harness.send(source, BODY, message_id=id, properties={"type": kind})

    assert await send("1", b"Deposited") == Processed(500)
    assert await send("2", "Deposited") == Processed(1000)
    assert await send("3", bytearray(b"Fee")) == Processed(500)
    assert isinstance(await send("1", "Deposited"), Duplicate)


@pytest.mark.parametrize("options", [{}, {"subject": "Deposited"}], ids=str)
@pytest.mark.parametrize(("on", "source"), [("queue", "ledger"), ("event_hub", "ledger"), ("subscription", "events")])
async def test_a_type_is_ignored_in_a_text_or_a_binary_property(on, source, options):
    harness = Harness(declare(new_app(), deposited, on, subject_from=TYPE, ignore=["Declined"], **options))

    for kind in ("Declined", b"Declined"):
        assert isinstance(await harness.send(source, BODY, properties={"type": kind}), Ignored)
    assert await harness.send(source, BODY, properties={"type": b"Deposited"}) == Processed(500)


async def test_a_text_that_looks_like_base64_is_not_decoded_for_a_pattern():
    harness = Harness(declare(new_app(), deposited, subject_from=TYPE, ignore=["Dep*"]))
    assert await harness.send("ledger", BODY, properties={"type": DEPOSITED_IN_BASE64}) == Processed(500)


async def test_a_subject_in_base64_wins_over_its_ignored_text():
    app = declare(new_app(), deposited, subject=DEPOSITED_IN_BASE64, subject_from=TYPE, ignore=["Deposited"])
    assert await Harness(app).send("ledger", BODY, properties={"type": b"Deposited"}) == Processed(500)


@pytest.mark.parametrize(
    ("options", "balances"), [({"subject": DEPOSITED_IN_BASE64}, [-500]), ({"ignore": [DEPOSITED_IN_BASE64]}, [])]
)
async def test_a_declaration_that_names_the_base64_text_wins(options, balances):
    harness = Harness(ledger(subject_from=TYPE, **options))
    await harness.send("ledger", BODY, properties={"type": b"Deposited"})

    assert [balance["cents"] for balance in await harness.documents("accounts")] == balances
    assert harness.rejected() == []


async def test_a_copy_is_not_applied_again_after_its_base64_text_was_added_to_the_subjects():
    message = delivery("1", None, properties={"type": DEPOSITED_IN_BASE64})
    before, store = running(declare(new_app(), deposited, subject="Deposited", subject_from=TYPE))
    await before.consumer.consume(message)

    after, _ = running(declare(new_app(), deposited, subject=DEPOSITED_IN_BASE64, subject_from=TYPE), store)
    assert (await after.consumer.consume(message)).reason is Reason.FINGERPRINT_MISMATCH


def test_a_handler_without_a_subject_keeps_a_type_in_base64():
    routing = Routing([["Deposited"], []], subject_from=TYPE)
    assert routing.route(delivery("1", None, properties={"type": DEPOSITED_IN_BASE64})) == 1


async def test_a_binary_type_is_not_decoded_for_the_partition():
    harness = Harness(declare(new_app(), deposited, subject="Deposited", subject_from=TYPE, partition=TYPE))
    await harness.send("ledger", BODY, properties={"type": b"Deposited"})
    assert [balance["account"] for balance in await harness.documents("accounts")] == [DEPOSITED_IN_BASE64]


async def test_a_handler_without_a_subject_takes_whatever_is_not_ignored():
    harness = Harness(declare(new_app(), deposited, ignore=["ping"]))

    assert isinstance(await harness.send("ledger", b"", subject="ping"), Ignored)
    assert await harness.send("ledger", BODY) == Processed(500)


@pytest.mark.parametrize("subject", ["Ordered", None])
async def test_a_message_that_the_declared_rules_exclude_is_rejected(subject):
    """The rules in Azure are newer than the code during a deployment and after a rollback."""
    harness = Harness(declare(new_app(), deposited, "subscription", subject="Refunded"))

    assert (await harness.send("events/ledger", BODY, subject=subject)).reason is Reason.MALFORMED
    assert await harness.documents("accounts") == []


async def test_an_event_is_still_selected_by_the_subject_of_its_message():
    app = declare(new_app(), deposited, "subscription", subject="Refunded")
    declared, _ = running(app)
    dead_letter = delivery("1", "Refunded", event("com.bank.refund"))

    assert await Harness(app).send("events", event("com.bank.refund"), subject="Refunded") == Processed(500)
    assert [each.advice for each in await predict(declared.consumer, [deliveries_of(declared, dead_letter)])] == [
        "send"
    ]


async def test_latest_state_handlers_are_routed_too():
    def opened(message: Deposited) -> State:
        return State({"id": "state", "open": True}, message.cents)

    def ended(message: Closed) -> State:
        return State({"id": "state", "open": False}, 999)

    app = declare(new_app(), opened, "subscription", subject="Opened", latest_state=True)
    harness = Harness(declare(app, ended, "subscription", subject="Closed", latest_state=True, partition="number"))

    assert (await harness.send("events/ledger", BODY, subject="Other")).reason is Reason.MALFORMED
    await harness.send("events", BODY, subject="Opened")
    await harness.send("events", {"number": "a"}, subject="Closed")
    assert (await harness.get("accounts", "a", "state"))["open"] is False


async def test_a_hub_batch_keeps_its_order_and_shares_one_commit():
    declared, store = running(ledger("event_hub", both={"check_first": False}, ignore=["ping"]))
    subjects = ["Deposited", "Withdrawn", "ping", "Deposited", "Deposited", "Fee"]

    outcomes = await declared.consumer.consume_all([delivery(str(n), each) for n, each in enumerate(subjects)])

    assert [getattr(each, "result", None) for each in outcomes] == [500, 0, None, 500, 1000, 500]
    assert len(store.calls) == 2


@pytest.mark.parametrize(
    ("subject", "body"),
    [
        ("Interest", BODY),
        ("Interest", {"account": "a"}),
        (None, {"account": "a"}),
        ("Fee", {"account": "a", "cents": "many"}),
    ],
)
@pytest.mark.parametrize("handlers", [1, 2])
async def test_a_rejection_stops_its_session_until_the_message_is_resubmitted(subject, body, handlers):
    def deployed(*subjects):
        if handlers == 1:
            return declare(new_app(), withdrawn, subject=subjects, sessions=True)
        return ledger(sessions=True, subject=subjects)

    declared, store = running(deployed("Fee"))
    first, second = delivery("1", subject, body), delivery("2", "Fee")
    assert (await declared.consumer.consume(first)).reason is Reason.MALFORMED
    assert (await declared.consumer.consume(second)).reason is Reason.BLOCKED
    assert partition_of(declared.consumer, first) == "a"

    fixed, _ = running(deployed("Fee", "Interest"), store)

    resubmitted = delivery("1", subject or "Fee")
    assert await fixed.consumer.consume_all([resubmitted, second]) == [Processed(-500), Processed(-1000)]


async def test_a_worker_whose_first_message_is_blocked_gives_each_later_type_its_own_handler_and_versions():
    def deployed():
        both = {"sessions": True, "identity": BodyField("id")}
        queue = {"requiresSession": True, "duplicateDetectionHistoryTimeWindow": None}
        app = new_app(topology=Topology.from_json({"queues": {"ledger": queue}}), strict=False)
        return ledger(app=app, both=both, versions=Versions(BodyField("revision"), entity="account"))

    def message(id, subject, account, **fields):
        return delivery(id, subject, {"id": id, "account": account, "cents": 5, **fields}, session_id=account)

    earlier_worker, store = running(deployed())
    assert (await earlier_worker.consumer.consume(message("1", "Deposited", "a", cents="many"))).reason == "Malformed"
    consumer = running(deployed(), store)[0].consumer
    assert (await consumer.consume(message("2", "Deposited", "a"))).reason is Reason.BLOCKED

    assert await consumer.consume(message("3", "Withdrawn", "b", revision=2)) == Processed(-5)
    assert isinstance(await consumer.consume(message("4", "Withdrawn", "b", revision=1)), Stale)


async def test_an_invalid_field_stops_the_session_of_a_consumer_without_types():
    declared, _ = running(declare(new_app(), withdrawn, sessions=True))

    outcomes = await declared.consumer.consume_all([delivery("1", None, {"account": "a"}), delivery("2", None)])

    assert [getattr(each, "reason", None) for each in outcomes] == [Reason.MALFORMED, Reason.BLOCKED]


async def test_each_handler_has_its_own_effects_destinations_and_thread():
    app = new_app()
    receipts = app.queue("receipts")

    async def paid(message: Deposited, work: UnitOfWork):
        work.publish(receipts.message(message))
        return await work.effect("charge", asyncio.sleep, request=message)

    def noted(message: Deposited, work: SyncUnitOfWork):
        if message.cents == 1:
            work.publish(receipts.message(message))
        return threading.current_thread() is threading.main_thread()

    declare(app, noted, subject="Noted")
    declare(app, paid, subject="Paid", effects=[Effect(name="charge")], publishes=[receipts])
    harness = Harness(app, effects={"charge": "ok"})

    assert await harness.send("ledger", BODY, subject="Paid") == Processed("ok")
    assert await harness.send("ledger", BODY, subject="Noted") == Processed(False)
    assert len(harness.published("receipts")) == 1
    with pytest.raises(LookupError, match="receipts"):
        await harness.send("ledger", BODY | {"cents": 1}, subject="Noted")
    assert {"sweep_outbox", "reconcile_effects"} < {each.get_function_name() for each in app.get_functions()}


@pytest.mark.parametrize("selector", [None, ApplicationProperty("type")])
async def test_an_id_that_is_reused_under_another_type_is_rejected(selector):
    harness = Harness(ledger(app=new_app(strict=False), both={"identity": "account"}, subject_from=selector))

    def typed(kind):
        return {"properties": {"type": kind}} if selector else {"subject": kind}

    await harness.send("ledger", BODY, **typed("Deposited"))

    assert (await harness.send("ledger", BODY, **typed("Withdrawn"))).reason is Reason.FINGERPRINT_MISMATCH
    assert isinstance(await harness.send("ledger", BODY, **typed("Deposited")), Duplicate)


async def test_subject_from_alone_tells_apart_two_types_with_one_id():
    harness = Harness(declare(new_app(), deposited, identity="account", subject_from=ApplicationProperty("type")))
    await harness.send("ledger", BODY, properties={"type": "Deposited"})

    other = await harness.send("ledger", BODY, properties={"type": "Withdrawn"})

    assert other.reason is Reason.FINGERPRINT_MISMATCH


@pytest.mark.parametrize(
    ("options", "is_split"),
    [
        ({"subject": "Deposited"}, True),
        ({"subject": "Deposited", "subject_from": ApplicationProperty("type")}, False),
        ({}, False),
    ],
)
async def test_an_event_grid_array_is_split_only_if_its_events_choose_the_handler(options, is_split):
    received = []

    async def record(message: list | dict, work):
        received.append(message)

    envelope = {"topic": "bank", "eventType": "Deposited", "eventTime": "2026-01-01T00:00:00Z", "data": BODY}
    events = [envelope | {"id": id} for id in "12"]
    harness = Harness(declare(new_app(), record, partition=lambda _: "a", **options))

    await harness.send("ledger", events, properties={"type": "Deposited"})

    assert received == ([BODY, BODY] if is_split else [events])


async def test_splitting_a_handler_reprocesses_nothing_and_changes_no_key():
    single, split = declare(new_app(), deposited), ledger(subject_from=ApplicationProperty("type"))
    message = delivery("1", "anything", properties={"type": "Withdrawn"})
    before, store = running(single)
    await before.consumer.consume(message)

    assert isinstance(await running(split, store)[0].consumer.consume(message), Duplicate)
    assert changes(single, split) == []


def changes(old, new):
    return [each.part for each in compare_keys(new.declarations, {"keys": key_records(old.declarations)}).changes]


@pytest.mark.parametrize(
    ("before", "expected"),
    [
        ({"subject": "Deposited"}, []),
        ({"subject": "Other"}, []),
        ({"subject": ["Deposited", "Fee"]}, ["identity for Fee"]),
        ({}, ["identity for Withdrawn", "identity for Fee"]),
        ({"ignore": "With*"}, ["identity for Fee"]),
        ({"subject": "Deposited", "subject_from": BodyField("type")}, ["identity for Withdrawn", "identity for Fee"]),
    ],
)
def test_only_a_type_that_a_handler_took_can_change_its_key(before, expected):
    assert changes(declare(new_app(), deposited, **before), ledger(identity="cents")) == expected


def test_replacing_every_type_changes_no_key_but_the_source_is_still_compared():
    old = declare(new_app(), deposited, subject="A")

    assert changes(old, declare(new_app(), deposited, subject="B", identity="cents")) == []
    assert changes(old, declare(new_app(), deposited, subject=["A", "B"], identity="cents")) == ["identity"]
    assert changes(old, declare(new_app(), deposited, subject="B", name="ledger", renamed_from="x")) == ["source"]


@pytest.mark.parametrize("types", ["A", "7", "[7]"])
def test_a_damaged_list_of_types_is_refused(types):
    with pytest.raises(DeclarationError, match="damaged"):
        compare_keys(ledger().declarations, {"keys": {"ledger": {"types": types}}})


@pytest.mark.parametrize("on", ["queue", "webhook"])
def test_an_identity_on_only_some_handlers_is_reported(on):
    problem = "withdrawn declares identity=, but deposited.* identity=None"
    with pytest.raises(ValueError, match=problem):
        ledger(on, identity="cents").get_functions()


@pytest.mark.parametrize("on", ["queue", "webhook"])
async def test_identity_none_confirms_the_message_id_and_keeps_the_keys(on):
    confirmed = declare(new_app(), deposited, on, subject="Deposited", identity=None)
    declare(confirmed, withdrawn, on, subject=["Withdrawn", "Fee"], identity="cents")
    confirmed.get_functions()
    ledger(on, identity=None).get_functions()
    before, store = running(ledger(on, identity="cents"))
    assert await before.consumer.consume(delivery("1", "Deposited")) == Processed(500)

    assert isinstance(await running(confirmed, store)[0].consumer.consume(delivery("1", "Deposited")), Duplicate)
    assert changes(ledger(on, identity="cents"), confirmed) == []


async def test_ignore_accepts_one_pattern_as_a_string():
    harness = Harness(declare(ledger(ignore="Debug*"), closed, subject="D", partition="number", ignore=["Debug*"]))

    assert isinstance(await harness.send("ledger", BODY, subject="DebugInfo"), Ignored)
    assert (await harness.send("ledger", BODY, subject="g")).reason is Reason.MALFORMED


def test_key_changes_are_found_for_each_type():
    own = ledger(identity="cents")

    assert changes(ledger(), own) == ["identity for Withdrawn", "identity for Fee"]
    assert changes(own, ledger()) == ["identity for Withdrawn", "identity for Fee"]
    assert changes(own, declare(ledger(identity="cents"), closed, subject="Closed", partition="number")) == []


async def test_resubmission_and_a_dry_run_use_each_types_own_key():
    declared, store = running(
        declare(ledger(ignore=["ping"]), closed, subject="Closed", partition="number", identity="number")
    )
    consumer = declared.consumer
    done, new = delivery("1", "Deposited"), delivery("2", "Closed", {"number": "n"})
    await consumer.consume(done)

    predictions = await predict(consumer, [[done], [new], [delivery("3", "ping")], [delivery("4", "Other")]])

    assert [each.advice for each in predictions] == [Advice.DONE, Advice.SEND, Advice.DONE, Advice.SKIP]
    assert (key_of(consumer, new).text, partition_of(consumer, new)) == ("n", "n")
    assert type(await read_only(consumer).consume(new)) is Stale
    assert await store.read("n", "closed") is None


@pytest.mark.parametrize("dry_run", [False, True])
async def test_a_replay_routes_its_messages_and_counts_the_ignored_ones(tmp_path, dry_run):
    lines = [{"messageId": each, "subject": each, "body": BODY} for each in ("Deposited", "ping", "Fee", "Other")]
    (tmp_path / "a.jsonl").write_text("".join(f"{json.dumps(each)}\n" for each in lines))
    consumer, journal = running(ledger(ignore=["ping"]))[0].consumer, Journal(None, "ledger", dry_run=dry_run)
    replay = Replay(consumer, lambda _: LineReader("ledger", 2**20), journal, dry_run=dry_run, past_retention=True)

    report = await replay.run(list(files_at(tmp_path)), lambda *_: None)

    assert (report.missing if dry_run else report.processed, report.ignored, report.read) == (2, 1, 4)
    assert len(replay.failures.listed) == (3 if dry_run else 1)


@pytest.mark.parametrize(
    ("subjects", "topology", "processed"),
    [
        (["Refunded"], rules("Refunded"), 1),
        (["Refunded", "Paid"], rules("Refunded", "Paid"), 0),
        (["Refunded"], Topology(), 0),
    ],
    ids=["one subject", "two subjects", "also messages without a subject"],
)
async def test_a_replayed_file_may_omit_only_the_single_subject_of_a_subscription(
    tmp_path, subjects, topology, processed
):
    lines = [{"messageId": "1", "body": BODY}, {"messageId": "2", "subject": "Ordered", "body": BODY}]
    (tmp_path / "a.jsonl").write_text("".join(f"{json.dumps(each)}\n" for each in lines))
    consumer = running(declare(new_app(topology=topology), deposited, "subscription", subject=subjects))[0].consumer
    journal = Journal(None, "ledger", dry_run=False)
    replay = Replay(consumer, lambda _: LineReader("events", 2**20), journal, past_retention=True)

    report = await replay.run(list(files_at(tmp_path)), lambda *_: None)

    assert (report.processed, report.ignored, len(replay.failures.listed)) == (processed, 0, 2 - processed)


@pytest.mark.parametrize("dry_run", [False, True])
@pytest.mark.parametrize("options", [{"subject": ["Placed", "Paid"]}, {}], ids=["subject=", "rules alone"])
async def test_a_replay_ignores_what_the_rules_of_the_subscription_exclude(tmp_path, options, dry_run):
    topology = rules("Placed", "Paid", requiresSession=True)
    app = declare(new_app(topology=topology), deposited, "subscription", sessions=True, **options)
    bodies = [("Placed", BODY), ("Viewed", BODY), ("Viewed", event("Placed")), ("Viewed", "?"), ("Paid", BODY)]
    lines = [
        {"messageId": str(id), "subject": subject, "sessionId": BODY["account"], "body": body}
        for id, (subject, body) in enumerate(bodies)
    ]
    (tmp_path / "a.jsonl").write_text("".join(f"{json.dumps(each)}\n" for each in lines))
    consumer = running(app)[0].consumer
    subjects = delivered_subjects(declarations_of(app), consumer.name)
    journal = Journal(None, "ledger", dry_run=dry_run)
    replay = Replay(consumer, lambda _: LineReader("events", 2**20), journal, dry_run, True, subjects)

    report = await replay.run(list(files_at(tmp_path)), lambda *_: None)

    assert (report.missing if dry_run else report.processed, report.ignored, report.read) == (2, 3, 5)
    assert not replay.blocked_sessions
    if options:
        assert (await consumer.consume(delivery("live", "Viewed"))).reason is Reason.MALFORMED


async def test_verify_covers_every_handler():
    messages = [Message("ledger", BODY, subject=each) for each in ("Deposited", "ping", "Withdrawn")]
    await verify(ledger(ignore=["ping"]), messages)

    counter = iter(range(10**6))

    async def careless(message: Deposited, work: UnitOfWork):
        work.upsert({"id": "number", "value": next(counter)})

    with pytest.raises(AssertionError):
        await verify(declare(ledger(), careless, subject="ping"), messages[1:2])


def test_each_subject_gets_a_rule_with_an_ordinary_name():
    def rules_of(app):
        return app.declarations.topology.topic("events").subscriptions["ledger"].rules

    single = declare(new_app(), deposited, "subscription", subject="Deposited")
    grown = ledger("subscription", new_app(topology=single.declarations.topology))

    assert "$Default" not in rules_of(grown)
    assert rules_of(single).items() < rules_of(grown).items()
    selected = [each.selected_subjects for each in rules_of(grown).values()]
    assert selected == [["Deposited"], [None, ""], ["Withdrawn"], ["Fee"]]
    assert [each.split(" of ")[0] for each in grown.declarations.drift] == [
        "the rule for 'Withdrawn'",
        "the rule for 'Fee'",
    ]
    assert rules_of(ledger("subscription", subject_from=BodyField("type"))) == {}


@pytest.mark.parametrize(
    ("labels", "selector", "problem"),
    [
        (["Other"], None, "has other rules"),
        (["Fee"], SystemProperty("subject"), "do not deliver"),
    ],
)
def test_rules_that_disagree_with_the_handlers_fail_a_strict_app(labels, selector, problem):
    app = ledger("subscription", new_app(topology=rules(*labels)), subject_from=selector)

    with pytest.raises(ValueError, match=problem):
        Harness(app)


@pytest.mark.parametrize(
    ("labels", "options"),
    [
        (["Other"], {"subject": "Fee", "subject_from": BodyField("type")}),
        ([], {"subject": "Fee", "subject_from": SystemProperty("subject")}),
        (["Fee"], {"subject": "Fee", "subject_from": BodyField("type"), "ignore": "Debug*"}),
        (["Fee"], {"ignore": "Debug*"}),
    ],
    ids=["the type is elsewhere", "no rule", "a pattern for a type elsewhere", "a pattern without subject="],
)
def test_rules_that_do_not_come_from_the_handlers_are_accepted(labels, options):
    assert declare(new_app(topology=rules(*labels)), deposited, "subscription", **options).get_functions()


def test_a_pattern_is_no_second_mistake_beside_rules_of_the_users_own():
    subscription = {"rules": {"eu": {"sqlExpression": "region = 'eu'"}}}
    topology = Topology.from_json({"topics": {"events": {"subscriptions": {"ledger": subscription}}}})
    app = declare(new_app(topology=topology), deposited, "subscription", subject="Fee", ignore="Debug*")

    with pytest.raises(DeclarationError, match="has other rules") as refusal:
        app.get_functions()
    assert "ignore=" not in str(refusal.value)


def test_a_setting_that_disables_a_handler_by_its_own_name_is_logged(monkeypatch, caplog):
    warn_once.cache_clear()
    monkeypatch.setenv("AzureWebJobs.withdrawn.Disabled", "true")

    assert [each.get_function_name() for each in ledger(function_name="withdrawn").get_functions()] == [
        "withdrawn",
        "purge_copies",
    ]
    assert "has no effect" not in caplog.text
    assert ledger().get_functions()
    assert [each.levelname for each in caplog.records if "has no effect" in each.message] == ["ERROR"]


async def test_handlers_on_blueprints_join_only_under_a_common_parent():
    def blueprints():
        return [
            declare(IdempotentBlueprint(database="bank", topology=Topology()), handler, subject=handler.__name__)
            for handler in (deposited, withdrawn)
        ]

    app, plain = new_app(), func.FunctionApp()
    for parent in (app, plain):
        for each in blueprints():
            parent.register_functions(each)

    assert await Harness(app).send("ledger", BODY, subject="withdrawn") == Processed(-500)
    with pytest.raises(DeclarationError, match="would compete"):
        Harness(plain)


@pytest.mark.parametrize(
    ("first", "second", "problem"),
    [
        ({}, {"subject": "A"}, "both take 'A'"),
        ({}, {"subject": None}, "its own subject="),
        ({}, {"subject": []}, "Pass subject="),
        ({}, {"name": "other"}, "the same name="),
        ({}, {"ignore": ["A"]}, "both subject= and ignore="),
        ({}, {"ignore": 7}, "Pass a list"),
        ({}, {"ignore": "A"}, "both subject= and ignore="),
        ({}, {"subject_from": "type"}, "as a selector"),
        ({}, {"subject_from": Header("X-Type")}, "no header"),
        ({}, {"entity_id": "account"}, "to both, or to neither"),
        ({"ignore": ["x"]}, {"ignore": ["y"]}, "values for ignore="),
        ({"subject_from": BodyField("a")}, {"subject_from": BodyField("b")}, "values for subject_from="),
        ({"timeout": 1}, {"timeout": 2}, "values for timeout="),
        ({}, {"container": new_app().container("other", partition_key="/account")}, "one container"),
        ({"effects": [Effect(name="e")]}, {"effects": [Effect(name="e", repeatable=True)]}, "different effects"),
    ],
)
def test_handlers_that_cannot_share_a_source_are_refused(first, second, problem):
    app = declare(new_app(), deposited, subject="A", **first)

    with pytest.raises(DeclarationError, match=problem):
        declare(app, withdrawn, **{"subject": "B", **second})


class Kind(StrEnum):
    OUT = "out"


class In(Deposited):
    kind: Literal["in"]


class Out(Deposited):
    kind: Kind


class Tagged(Deposited):
    kind: Literal["tagged"] = "tagged"


class Transfer(Deposited):
    to: str


class Noted(Deposited):
    note: str = ""


def taking(message_type, **options):
    async def handle(message: message_type, work): ...

    return declare(new_app(), handle, **options)


@pytest.mark.parametrize("union", [Deposited | Withdrawn, Deposited | Noted, In | Deposited | Withdrawn | None])
def test_an_ambiguous_union_is_reported(union):
    with pytest.raises(DeclarationError, match="A body can be both a Deposited and a"):
        taking(union)


def test_a_union_whose_member_parse_chooses_is_not_reported():
    app = taking(Deposited | Withdrawn, parse=lambda delivery: Withdrawn.model_validate_json(delivery.body))
    assert app.get_functions()


@pytest.mark.parametrize("union", [In | Out, Deposited | Transfer, Annotated[In | Tagged, Field(discriminator="kind")]])
def test_a_distinguishable_union_is_not_reported(union):
    assert Runtime(taking(union), {}).mistakes.reported == []


@pytest.mark.parametrize("on", ["queue", "subscription", "webhook"])
@pytest.mark.parametrize("renamed", [deposited, withdrawn, closed])
def test_renamed_from_on_one_handler_applies_to_all_of_its_source(on, renamed):
    def app_with(*handlers):
        app = new_app()
        for handler, partition in {deposited: "account", withdrawn: "account", closed: "number"}.items():
            earlier = "old" if handler in handlers else None
            declare(app, handler, on, subject=handler.__name__, partition=partition, renamed_from=earlier)
        return app

    def described(app):
        names = [handler.name for consumer in app.declarations.consumers.values() for handler in consumer.handlers]
        return names, key_records(app.declarations), [function.get_function_name() for function in app.get_functions()]

    assert described(app_with(renamed)) == described(app_with(deposited, withdrawn, closed))


def test_two_subscriptions_of_one_topic_stay_two_consumers():
    app = new_app()
    options = {"container": app.container("accounts", partition_key="/account"), "partition": "account"}
    app.on_subscription("ledger", "credits", subject="Deposited", **options)(deposited)
    app.on_subscription("ledger", "debits", subject="Withdrawn", **options)(withdrawn)

    assert list(app.declarations.consumers) == ["ledger/credits", "ledger/debits"]


def test_the_handlers_of_a_source_cannot_have_different_earlier_names():
    with pytest.raises(DeclarationError, match="different values for renamed_from="):
        ledger(app=declare(new_app(), closed, subject="Closed", partition="number", renamed_from="a"), renamed_from="b")


def test_a_renamed_handler_of_every_type_is_refused_as_a_rival_of_another_handler():
    app = declare(new_app(), deposited, renamed_from="accounts")

    with pytest.raises(DeclarationError, match="both read 'ledger'"):
        declare(app, withdrawn, subject="Withdrawn")


async def test_the_harness_refuses_the_old_name_of_a_source():
    harness = Harness(declare(new_app(), deposited, renamed_from="accounts"))

    with pytest.raises(LookupError, match="Send to 'ledger'"):
        await harness.send("accounts", BODY)


def test_a_further_handler_of_a_source_does_not_rebuild_the_others(monkeypatch):
    built = []
    monkeypatch.setattr(Handler, "check", lambda handler, _consumer: built.append(handler))
    app = IdempotentApp(database="bank")
    accounts = app.container("accounts", partition_key="/accountId")

    for number in range(30):

        async def handle(event: dict, work): ...

        app.on_queue("events", subject=f"Type{number}", container=accounts, partition="accountId")(handle)

    assert len(set(map(id, built))) == 30


@pytest.mark.parametrize(
    ("declared", "sent", "has_advice"),
    [({}, "Returned", True), ({}, None, False), ({"subject": "Paid"}, "Paid", False)],
)
async def test_a_message_of_a_type_that_the_handler_never_chose_is_rejected_with_the_remedy(declared, sent, has_advice):
    app = IdempotentApp(database="shop")
    shops = app.container("shops", partition_key="/shop")

    @app.on_subscription("events", "all", container=shops, partition=lambda _: "a", **declared)
    async def count(message: int, work): ...

    outcome = await Harness(app).send("events", {}, subject=sent)
    assert ("subject=" in outcome.description) == has_advice
