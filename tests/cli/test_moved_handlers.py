"""`topology` notices when a handler's messages would get the keys of another consumer."""

import json
from pathlib import Path

import pytest

from shared.app import Adapters, IdempotentApp, Runtime
from shared.app.key_changes.changes import compare_keys
from shared.app.key_changes.records import key_records
from shared.idempotency import Delivery, Duplicate
from shared.stores.memory import MemoryStore

PAID = {"subject": "Paid"}
REFUNDED = {"subject": "Refunded"}
SOURCES = {
    "queues": ("queue", ["payments"], ["refunds"]),
    "topics": ("subscription", ["payments", "ledger"], ["refunds", "ledger"]),
    "subscriptions": ("subscription", ["money", "payments"], ["money", "refunds"]),
    "hubs": ("event_hub", ["payments"], ["refunds"]),
    "webhooks": ("webhook", ["payments"], ["refunds"]),
}
"""The trigger, the source that stays, and the source whose handler moves."""


def on(*source, trigger="queue", container="accounts", **options):
    return trigger, source, container, options


def app_with(*handlers):
    app = IdempotentApp(database="bank")
    for number, (trigger, source, container, options) in enumerate(handlers):

        async def book(message: dict, work):
            account = await work.get("account") or {"id": "account", "cents": 0}
            work.upsert(account | {"cents": account["cents"] + message["cents"]})

        book.__name__ = f"book_{number}"
        handle = app.container(container, partition_key="/account")
        getattr(app, f"on_{trigger}")(*source, container=handle, partition="account", **options)(book)
    return app


def comparison(before, after):
    return compare_keys(app_with(*after).declarations, {"keys": key_records(app_with(*before).declarations)})


def key_changes(before, after):
    return comparison(before, after).changes


def displaced(before, after):
    return [change.recorded for change in key_changes(before, after) if change.part.startswith("consumer")]


@pytest.mark.parametrize("sources", SOURCES)
@pytest.mark.parametrize("has_names", [False, True])
@pytest.mark.parametrize("had_subjects", [False, True])
def test_a_merge_under_the_keys_of_the_moved_handler_is_reported(sources, has_names, had_subjects):
    trigger, stays, moves = SOURCES[sources]
    names = [{"name": "pay"}, {"name": "refund"}] if has_names else [{}, {}]
    subjects = [PAID, REFUNDED] if had_subjects else [{}, {}]
    before = [
        on(*stays, trigger=trigger, **names[0], **subjects[0]),
        on(*moves, trigger=trigger, **names[1], **subjects[1]),
    ]
    payments, refunds = app_with(*before).declarations.consumers

    keeping = {"renamed_from": moves[0]} if moves[0] != stays[0] else {"name": refunds}
    options = {"trigger": trigger} | keeping | names[1]
    after = [on(*stays, **PAID, **options), on(*stays, **REFUNDED, **options)]

    assert displaced(before, after) == [payments]


@pytest.mark.parametrize("sources", SOURCES)
@pytest.mark.parametrize("has_names", [False, True])
@pytest.mark.parametrize("is_still_read", [False, True])
def test_a_type_that_moves_to_another_consumer_is_reported(sources, has_names, is_still_read):
    trigger, stays, moves = SOURCES[sources]
    first = {"trigger": trigger} | ({"name": "pay"} if has_names else {})
    second = {"trigger": trigger} | ({"name": "refund"} if has_names else {})
    remaining = [on(*moves, subject="Disputed", **second)] if is_still_read else []

    before = [on(*stays, **PAID, **first), on(*moves, **REFUNDED, **second), *remaining]
    after = [on(*stays, **PAID, **first), on(*stays, **REFUNDED, **first), *remaining]
    _, refunds = app_with(*before).declarations.consumers

    assert displaced(before, after) == [refunds]


SEPARATE = [on("payments", **PAID), on("refunds", **REFUNDED)]
MERGED = [on("payments", **PAID), on("payments", **REFUNDED, renamed_from="refunds")]
OTHER_MOVES = {
    "renamed_from= on one handler": (SEPARATE, MERGED, "payments"),
    "beside a new consumer": (SEPARATE, [on("fees"), *MERGED], "payments"),
    "into one handler": ([on("payments"), on("refunds")], [on("payments", renamed_from="refunds")], "payments"),
    "into one named handler": (
        [on("payments", name="pay"), on("refunds", name="refund")],
        [on("payments", name="refund", renamed_from="refunds")],
        "pay",
    ),
    "from another container": ([on("payments", container="old"), on("refunds")], MERGED, "payments"),
    "onto a renamed queue": (
        [on("v2", **PAID, renamed_from="payments"), on("refunds", **REFUNDED)],
        [on("v2", **PAID), on("v2", **REFUNDED, renamed_from="refunds")],
        "payments",
    ),
    "onto a new queue": (SEPARATE, [on("all", **PAID, renamed_from="payments"), on("all", **REFUNDED)], "refunds"),
    "a split": ([on("payments", **PAID), on("payments", **REFUNDED)], SEPARATE, "payments"),
    "a split that drops the moved handler's subject": (
        [on("payments", **PAID), on("payments", **REFUNDED)],
        [on("payments", **PAID), on("refunds")],
        "payments",
    ),
}


@pytest.mark.parametrize("move", OTHER_MOVES)
def test_other_moves_are_reported(move):
    before, after, expected = OTHER_MOVES[move]
    assert displaced(before, after) == [expected]


@pytest.mark.parametrize("sources", SOURCES)
@pytest.mark.parametrize("container", ["accounts", "refunds"])
def test_a_split_that_drops_the_subjects_is_reported(sources, container):
    trigger, stays, moves = SOURCES[sources]
    before = [on(*stays, trigger=trigger, **PAID), on(*stays, trigger=trigger, **REFUNDED)]
    after = [on(*stays, trigger=trigger), on(*moves, trigger=trigger, container=container)]

    [change] = key_changes(before, after)

    assert (change.consumer, change.part, change.recorded) == ("book_0", "types", '["Paid", "Refunded"]')
    assert key_changes(before, [*before, after[1]]) == []  # the remedy


TOGETHER = [on("payments", **PAID), on("payments", **REFUNDED)]


@pytest.mark.parametrize(
    ("after", "is_warned"),
    [([on("payments"), on("refunds")], True), (SEPARATE, True), ([on("v2", subject=["Paid", "Refunded"])], False)],
    ids=["a split without subjects", "a split with subjects", "a rename"],
)
def test_a_split_is_warned_not_to_accept_while_messages_wait(after, is_warned):
    last_line = comparison(TOGETHER, after).lines("ic")[-1]

    assert ("wait or are scheduled" in last_line) == is_warned


RENAMED_TOPIC = on("payments", "ledger", trigger="subscription", renamed_from="old")
HARMLESS = {
    "no edit after an accepted merge": (MERGED, MERGED),
    "a rename on one of two handlers": ([on("refunds", **PAID), on("refunds", **REFUNDED)], MERGED),
    "a rename with name=": ([on("old", name="pay")], [on("payments", name="pay", renamed_from="old")]),
    "a rename onto a name that another rename frees": (
        [on("a"), on("b")],
        [on("b", renamed_from="a"), on("c", renamed_from="b")],
    ),
    "a rename onto the queue of a removed type": (SEPARATE, [on("payments", **REFUNDED, renamed_from="refunds")]),
    "the only type loses its subject": ([on("payments", **PAID)], [on("payments")]),
    "the only handler ignores the other type": (TOGETHER, [on("payments", ignore=["Refunded"])]),
    "the last step of a split": ([*TOGETHER, on("refunds")], [on("payments", **PAID), on("refunds")]),
    "a removal beside a new consumer of another type": (TOGETHER, [on("payments", **PAID), on("fees", subject="Fee")]),
    "a removal": (SEPARATE, SEPARATE[:1]),
    "a removal beside a new type": ([on("payments", **PAID), on("fees")], [on("payments", subject=["Paid", "Lost"])]),
    "a type on both sources": (SEPARATE, [*SEPARATE, on("payments", **REFUNDED)]),
    "the end of a type on both sources": (
        [*SEPARATE, on("payments", **REFUNDED)],
        [on("payments", **PAID), on("payments", **REFUNDED)],
    ),
    "an equal type in another container": (
        [on("payments", **PAID), on("mails", **REFUNDED, container="mails")],
        [on("payments", subject=["Paid", "Refunded"])],
    ),
    "types for two subscriptions that took all": (
        [on("money", group, trigger="subscription") for group in ("a", "b")],
        [on("money", "a", trigger="subscription", **PAID), on("money", "b", trigger="subscription", **REFUNDED)],
    ),
    "the removal of another subscription of a renamed topic": (
        [RENAMED_TOPIC, on("payments", "audit", trigger="subscription", name="audit")],
        [RENAMED_TOPIC],
    ),
    "the removal of a hub with a renamed queue's name": (
        [on("payments", renamed_from="old"), on("payments", trigger="event_hub")],
        [on("payments", renamed_from="old")],
    ),
    "the removal of a named hub with a queue's name": (
        [on("payments"), on("payments", trigger="event_hub", name="stream")],
        [on("payments")],
    ),
    "the removal of another method of a renamed route": (
        [on("pay", trigger="http", renamed_from="old"), on("pay", trigger="http", methods=["PUT"])],
        [on("pay", trigger="http", renamed_from="old")],
    ),
}


@pytest.mark.parametrize("edit", HARMLESS)
def test_an_edit_that_moves_no_messages_passes(edit):
    assert key_changes(*HARMLESS[edit]) == []


@pytest.mark.parametrize("name", ["refund", "both"])
def test_a_merge_is_not_told_to_rename(name):
    before = [on("payments", name="pay", **PAID), on("refunds", name="refund", **REFUNDED)]
    after = [on("payments", name=name, **PAID), on("payments", name=name, **REFUNDED)]

    remedies = [change.remedy for change in key_changes(before, after)]
    assert len(remedies) == 2
    assert len(set(remedies)) == 1


async def test_after_the_remedy_a_resent_payment_is_booked_once():
    store = MemoryStore("account")

    async def send_payment(handlers):
        runtime = Runtime(app_with(*handlers), {}, Adapters(store=lambda _: store, hook=lambda _: None))
        body = json.dumps({"account": "a", "cents": 100}).encode()
        payment = Delivery(source="payments", message_id="p1", subject="Paid", body=body)
        return await runtime.consumers["payments"].consumer.consume(payment, retry_budget=0)

    await send_payment(SEPARATE)
    [change] = key_changes(SEPARATE, MERGED)
    assert change.remedy.startswith("put each handler back on its earlier source")

    moved_back = [MERGED[0], on(change.current, **REFUNDED)]
    assert key_changes(SEPARATE, moved_back) == []
    assert isinstance(await send_payment(moved_back), Duplicate)
    assert (await store.read("a", "account")).body["cents"] == 100


APP = """
from idempotent_consumers.app import IdempotentApp

app = IdempotentApp(database="bank")
accounts = app.container("accounts", partition_key="/account")

@app.on_queue("payments", subject="Paid", container=accounts, partition="account")
async def pay(message: dict, work): ...

@app.on_queue(%s, subject="Refunded", container=accounts, partition="account")
async def refund(message: dict, work): ...
"""


def test_a_merge_is_recorded_only_when_it_is_accepted(cli):
    Path("function_app.py").write_text(APP % '"refunds"')
    cli("topology")
    Path("function_app.py").write_text(APP % '"payments", renamed_from="refunds"')

    assert cli("topology")[0] == 1
    assert cli("topology", "--check")[0] == 1
    assert cli("topology", "--accept-keys")[0] == 0
    assert cli("topology", "--check")[0] == 0
