"""Tests the refusal of declarations whose version counters would drop messages, or let old ones overwrite new ones."""

import json
from dataclasses import replace
from functools import partial

import pytest
from pydantic import BaseModel

from shared.app import Adapters, DeclarationError, IdempotentApp, Runtime
from shared.idempotency import BodyField, Processed, Reason, Stale, TransientFailure, Versions
from shared.idempotency.diagnostics.mistakes import warn_once
from shared.stores.memory import MemoryStore
from shared.testing import Harness
from tests.support.counter import delivery

PLAIN = Versions("version", entity="order")
STRICT = Versions("version", entity="order", strict=True)


def shop():
    app = IdempotentApp(database="shop")
    return app, {"container": app.container("orders", partition_key="/tenant"), "partition": "tenant"}


async def handle(message: dict, work): ...


def refusal_of(app):
    try:
        app.get_functions()
    except DeclarationError as error:
        return str(error)
    return None


def order_of(delivery):
    return json.loads(delivery.body)["order"]


def queue(name, **options):
    return "on_queue", (name,), options


def subscription(name, **options):
    return "on_subscription", ("events", name), options


BY_ID = Versions("version", entity="id")
BY_PARTS = Versions("version", entity=("shop", "order"))
CONSUMER_CASES = {
    "two queues": (queue("updated"), queue("cancelled"), True),
    "a queue and a hub": (queue("updated"), ("on_event_hub", ("changes",), {}), True),
    "two types of a topic": (subscription("a", subject="Updated"), subscription("b", subject="Cancelled"), True),
    "the partition's own id": (*(queue(name, versions=BY_ID, partition="id") for name in "ab"), True),
    "the same parts": (queue("a", versions=BY_PARTS), queue("b", versions=BY_PARTS), True),
    "a part is a function": (*(queue(name, versions=Versions("version", ("shop", order_of))) for name in "ab"), False),
    "each sees every version": (subscription("a"), subscription("b"), False),
    "two handlers of a queue": (queue("a", subject="Updated"), queue("a", subject="Cancelled"), False),
    "other entities": (queue("a"), queue("b", versions=Versions("version", entity="customer")), False),
    "a function states the intent": (queue("a"), queue("b", versions=Versions("version", entity=order_of)), False),
    "both have that function": (*(queue(name, versions=Versions("version", entity=order_of)) for name in "ab"), False),
    "ids of unknown kinds": (queue("a", versions=BY_ID), queue("b", versions=BY_ID), False),
    "other containers": (queue("a"), queue("b", container="invoices"), False),
    "one without versions": (queue("a"), queue("b", versions=None), False),
    "a renamed queue": (queue("a", renamed_from="old"), queue("b", versions=None), False),
}


@pytest.mark.parametrize(("first", "second", "is_refused"), CONSUMER_CASES.values(), ids=CONSUMER_CASES)
def test_consumers_that_count_one_entity_separately_are_refused(first, second, is_refused):
    app, common = shop()
    for decorator, source, options in (first, second):
        container = app.container(options.get("container", "orders"), partition_key="/tenant")
        own = {"container": container, "function_name": "_".join(source)}
        getattr(app, decorator)(*source, **common | {"versions": PLAIN} | options | own)(handle)

    assert ("their own version counters" in (refusal_of(app) or "")) == is_refused


def test_without_strict_consumers_that_each_count_a_whole_partition_are_logged(caplog):
    warn_once.cache_clear()
    app = IdempotentApp(database="shop", strict=False)
    orders = app.container("orders", partition_key="/tenant")
    for name in ("updated", "cancelled"):
        app.on_queue(name, function_name=name, container=orders, partition="tenant", versions="version")(handle)

    assert app.get_functions()
    assert "their own version counters" in caplog.text


class Note(BaseModel):
    tenant: str
    order: str


class Change(Note):
    version: int


def handler(versions=None, model=dict, **options):
    return model, options | ({"versions": versions} if versions else {})


def declare_handlers(handlers):
    """Return an app whose handlers share a queue, and are named `first`, `second` and `third`."""
    app, common = shop()
    for name, (model, options) in zip(("first", "second", "third"), handlers, strict=False):

        async def apply(message: model, work): ...

        apply.__name__ = name
        app.on_queue("events", subject=name, **common | options)(apply)
    return app


NOT_VERSIONED = "first declares versions=, but second, which shares its source, does not"
NOT_STRICT = "first has strict versions, but second, which shares its counters, does not"


def strict_and_plain(entity, first="tenant", second="tenant"):
    """Return two handlers with one `entity=`, and with the partitions `first` and `second`."""
    return [
        handler(Versions("version", entity, strict=True), partition=first),
        handler(Versions("changed", entity), partition=second),
    ]


HANDLER_CASES = {
    "strict and plain": ([handler(STRICT), handler(PLAIN)], NOT_STRICT),
    "plain and strict": ([handler(PLAIN), handler(STRICT)], "second has strict versions, but first,"),
    "only the third is plain": ([handler(STRICT), handler(STRICT), handler(PLAIN)], "but third, which shares its"),
    "strict and plain in the partition's counter": (strict_and_plain("tenant"), NOT_STRICT),
    "strict and plain with one function": (strict_and_plain(order_of), NOT_STRICT),
    "strict and plain with one selector": (strict_and_plain(BodyField("order")), NOT_STRICT),
    "strict and plain with one tuple": (strict_and_plain(("shop", "order")), NOT_STRICT),
    "a function may give the same partition": (strict_and_plain("order", second=lambda _: "acme"), NOT_STRICT),
    "so may the strict handler's": (strict_and_plain("order", first=lambda _: "acme"), NOT_STRICT),
    "strict and none": ([handler(STRICT), handler(model=Change)], NOT_VERSIONED),
    "plain and none": ([handler(PLAIN), handler(model=Change)], NOT_VERSIONED),
    "a third handler disagrees too": (
        [handler(STRICT), handler(PLAIN), handler(model=Change)],
        "but third, which shares",
    ),
    "a third handler is stricter": ([handler(PLAIN), handler(model=Change), handler(STRICT)], NOT_VERSIONED),
    "all strict": ([handler(STRICT, Change), handler(STRICT, Change)], None),
    "all plain": ([handler(PLAIN, Change), handler(PLAIN, Change)], None),
    "none has versions": ([handler(model=Change), handler(model=Change)], None),
    "another entity": ([handler(STRICT), handler(Versions("version", entity="customer"))], "entities customer, order"),
    "the same parts": ([handler(BY_PARTS), handler(BY_PARTS)], None),
    "parts in another order": ([handler(BY_PARTS), handler(Versions("version", ("order", "shop")))], "same order"),
    "fewer parts": ([handler(BY_PARTS), handler(PLAIN)], "entities ('shop', 'order'), order"),
    "a part states the intent": ([handler(BY_PARTS), handler(Versions("version", ("shop", order_of)))], None),
    "the partition and an entity in it": ([handler(STRICT), handler(Versions("version", entity="tenant"))], None),
    "versions=None states the intent": ([handler(STRICT), (Change, {"versions": None})], None),
    "a function states the intent": ([handler(STRICT), handler(Versions("version", entity=order_of))], None),
    "numbered orders and timed customers in partitions of their own": (
        [
            handler(Versions("revision", entity="id", strict=True), partition="order_key"),
            handler(Versions("changed_at", entity="id"), partition="customer_key"),
        ],
        None,
    ),
    "another field names the partition": ([handler(STRICT), handler(model=Change, partition="order")], NOT_VERSIONED),
    "a type with unknown fields": ([handler(STRICT), handler()], NOT_VERSIONED),
    "a type that does not declare the version": ([handler(STRICT), handler(model=Note)], NOT_VERSIONED),
    "a version from a function": ([handler(Versions(len, entity="order")), handler(model=Change)], NOT_VERSIONED),
    "the remedy for another mistake": (
        [handler(Versions("version", entity=order_of)), handler(model=Change)],
        NOT_VERSIONED,
    ),
}


@pytest.mark.parametrize(("handlers", "cause"), HANDLER_CASES.values(), ids=HANDLER_CASES)
def test_handlers_that_disagree_about_an_entitys_versions_are_refused(handlers, cause):
    refusal = refusal_of(declare_handlers(handlers))
    assert cause in refusal if cause else refusal is None


@pytest.mark.parametrize(
    ("field", "function", "advice"),
    [("order", order_of, "its parsed value as a str"), ("tenant", lambda _: "", 'entity=lambda _: ""')],
)
async def test_the_advised_function_is_accepted_and_keeps_the_stored_counters(field, function, advice):
    def reading_two_queues(entity):
        app, common = shop()
        for name, versions in (
            ("orders", Versions("version", entity=field)),
            ("events", Versions("version", entity=entity)),
        ):
            app.on_queue(name, function_name=name, versions=versions, **common)(handle)
        return app

    before = reading_two_queues(field)
    after = reading_two_queues(function)
    assert advice in refusal_of(before)
    assert refusal_of(after) is None

    store = MemoryStore("/tenant")
    outcomes = []
    for app, version in ((before, 5), (after, 3)):
        consumer = Runtime(app, {}, Adapters(store=lambda _: store)).consumers["events"].consumer
        message = delivery({"tenant": "acme", "order": "o1", "version": version}, message_id=f"m{version}")
        outcomes.append(await consumer.consume(message))

    assert list(map(type, outcomes)) == [Processed, Stale]


async def deliver(app, store, subject, version):
    consumer = Runtime(app, {}, Adapters(store=lambda _: store)).consumers["events"].consumer
    message = delivery({"tenant": "acme", "order": "o1", "version": version}, message_id=f"m{version}")
    return await consumer.consume(replace(message, subject=subject), retry_budget=0)


async def test_making_the_other_handler_strict_keeps_the_counter_and_skips_no_version():
    store, before = MemoryStore("/tenant"), declare_handlers([handler(STRICT), handler(PLAIN)])
    assert "Pass strict=True to second too" in refusal_of(before)
    await deliver(before, store, "first", 1)
    await deliver(before, store, "second", 2)
    after = declare_handlers([handler(STRICT), handler(STRICT)])

    with pytest.raises(TransientFailure, match="Version 3 has not arrived"):
        await deliver(after, store, "second", 4)
    assert isinstance(await deliver(after, store, "first", 3), Processed)
    assert isinstance(await deliver(after, store, "second", 4), Processed)


@pytest.mark.parametrize(
    ("entity", "advice", "function"),
    [
        ("order", "replace 'order' in the entity= of second with a function that returns", order_of),
        (order_of, "replace order_of in the entity= of second with a function that only", partial(order_of)),
    ],
)
async def test_a_strict_version_that_another_handler_has_skipped_is_rejected_and_not_dropped(entity, advice, function):
    """The advised function is accepted, and keeps the counter, which is why these handlers still share it."""
    strict = handler(Versions("version", entity=entity, strict=True))
    assert advice in refusal_of(declare_handlers([strict, handler(Versions("version", entity=entity))]))
    harness = Harness(declare_handlers([strict, handler(Versions("version", entity=function))]))
    order = {"tenant": "acme", "order": "o1"}
    await harness.send("events", order | {"version": 2}, subject="second")

    outcome = await harness.send("events", order | {"version": 1}, subject="first")

    assert outcome.reason == Reason.REFUSED
