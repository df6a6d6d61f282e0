"""Which edits of `fingerprint=` and `effects=` the key check stops, and that the others keep a copy a duplicate."""

from itertools import product

import pytest

from shared import Duplicate, Effect, Ignore, Include, State
from shared.app import Adapters, IdempotentApp, Runtime
from shared.app.key_changes.changes import compare_keys
from shared.app.key_changes.records import key_records
from shared.idempotency import Delivery, Occurrence
from shared.stores.memory import MemoryStore

FINGERPRINTS = {
    "whole body": {},
    "Ignore": {"fingerprint": Ignore("at")},
    "Include": {"fingerprint": Include("cents")},
    "function": {"fingerprint": lambda delivery: delivery.body[:9]},
}
EDITS = [(before, after) for before, after in product(FINGERPRINTS, repeat=2) if before != after]


def app_with(trigger, *handlers):
    """Each handler is given by its options."""
    app = IdempotentApp(database="bank")
    accounts = app.container("accounts", partition_key="/account")
    for number, options in enumerate(handlers):

        async def book(message: dict, work): ...

        book.__name__ = f"book_{number}"
        getattr(app, f"on_{trigger}")("payments", container=accounts, partition="account", **options)(book)
    return app


def changed_parts(old, new):
    return [change.part for change in compare_keys(new.declarations, {"keys": key_records(old.declarations)}).changes]


@pytest.mark.parametrize(("before", "after"), EDITS)
@pytest.mark.parametrize("trigger", ["queue", "event_hub", "webhook", "http"])
def test_a_fingerprint_is_stopped_only_on_a_route_that_had_a_selection(trigger, before, after):
    is_stopped = trigger == "http" and before != "whole body"

    parts = changed_parts(app_with(trigger, FINGERPRINTS[before]), app_with(trigger, FINGERPRINTS[after]))

    assert parts == (["fingerprint"] if is_stopped else [])


def test_the_fingerprint_of_one_type_may_change():
    old = app_with("queue", {"subject": "Paid"}, {"subject": "Refunded"})
    new = app_with("queue", {"subject": "Paid"}, {"subject": "Refunded", **FINGERPRINTS["Ignore"]})

    assert changed_parts(old, new) == []


@pytest.mark.parametrize(("before", "after"), EDITS)
async def test_an_exact_copy_is_a_duplicate_under_any_other_fingerprint(before, after):
    store = MemoryStore("account")
    payment = Delivery(source="payments", message_id="p1", body=b'{"account": "a", "cents": 5, "at": 1}')

    for name in (before, after):
        runtime = Runtime(
            app_with("queue", FINGERPRINTS[name]), {}, Adapters(store=lambda _: store, hook=lambda _: None)
        )
        outcome = await runtime.consumers["payments"].consumer.consume(payment, retry_budget=0)

    assert isinstance(outcome, Duplicate)


PAY, MAIL = Effect(name="pay"), Effect(name="mail")
REPEATABLE_MAIL = Effect(name="mail", repeatable=True)


@pytest.mark.parametrize(
    ("before", "after", "is_stopped"),
    [
        ([], [PAY], False),
        ([MAIL], [REPEATABLE_MAIL], False),
        ([PAY, MAIL], [PAY, REPEATABLE_MAIL], False),
        ([REPEATABLE_MAIL], [MAIL], False),
        ([MAIL], [Effect(name="text", repeatable=True)], True),
        ([PAY, MAIL], [REPEATABLE_MAIL], True),
        ([PAY], [], True),
    ],
)
def test_an_effect_is_stopped_only_if_a_recorded_name_is_gone(before, after, is_stopped):
    old = app_with("queue", {"subject": "Paid"}, {"subject": "Refunded", "effects": before})
    new = app_with("queue", {"subject": "Paid"}, {"subject": "Refunded", "effects": after})

    assert changed_parts(old, new) == (["effects"] if is_stopped else [])


def app_with_once(**options):
    app = IdempotentApp(database="bank")
    app.once("pay", **{"identity": str, "in_doubt": "repeat"} | options)(lambda order: None)
    return app


@pytest.mark.parametrize(
    ("before", "after", "parts"),
    [
        ({"fingerprint": None}, {"fingerprint": repr}, []),
        ({"fingerprint": repr}, {"fingerprint": None}, []),
        ({"fingerprint": repr}, {"fingerprint": ascii}, ["fingerprint"]),
    ],
)
def test_a_once_function_may_only_gain_or_lose_a_fingerprint(before, after, parts):
    assert changed_parts(app_with_once(**before), app_with_once(**after)) == parts


def test_a_latest_state_may_get_another_source_because_it_has_no_keys():
    def app_on(hub):
        app = IdempotentApp(database="bank")
        accounts = app.container("accounts", partition_key="/account")

        @app.on_event_hub(hub, name="balances", container=accounts, partition="account", latest_state=True)
        def keep(message: dict) -> State: ...

        return app

    assert changed_parts(app_on("old"), app_on("new")) == []


def app_named(name, kind):
    app = IdempotentApp(database="bank")
    options = {"name": name, "container": app.container("accounts", partition_key="/account")}

    async def tick(occurrence: Occurrence, work): ...

    async def book(message: dict, work): ...

    def keep(message: dict) -> State: ...

    if kind == "timer":
        app.on_timer("0 0 * * * *", **options)(tick)
    elif kind == "queue":
        app.on_queue("payments", partition="account", **options)(book)
    else:
        app.on_event_hub("balances", partition="account", latest_state=True, **options)(keep)
    return app


@pytest.mark.parametrize(
    ("before", "after", "timer"),
    [("timer", "timer", "old"), ("latest state", "latest state", None), ("queue", "timer", None)],
)
def test_only_a_timer_that_is_renamed_has_steps_to_finish(before, after, timer):
    recorded = {"keys": key_records(app_named("old", before).declarations)}

    renaming, *_ = compare_keys(app_named("new", after).declarations, recorded).changes

    assert (renaming.part, renaming.timer) == ("name", timer)


def test_a_once_function_that_takes_a_consumers_name_is_told_what_its_keys_lack():
    parts = changed_parts(app_named("pay", "queue"), app_with_once())
    assert parts == ["container", "source", "identity", "partition"]
