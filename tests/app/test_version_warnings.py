"""Tests the warnings of versions that drop work. Correct programs get none, and none fails a strict app."""

from dataclasses import dataclass

import pytest
from pydantic import BaseModel

from shared.app import IdempotentApp
from shared.idempotency import Versions
from shared.testing import Harness
from tests.support.logged_warnings import logged_warnings

PLAIN = Versions("version", entity="order")
STRICT = Versions("version", entity="order", strict=True)


@pytest.fixture
def warnings():
    with logged_warnings() as texts:
        yield texts


def assert_warned(warnings, text):
    """Require one warning that has the text, or none at all if the text is None."""
    assert [text is not None and text in warning for warning in warnings] == ([True] if text else []), warnings


def shop(partition_key="/tenant", *, strict=True):
    app = IdempotentApp(database="shop", strict=strict)
    return app, {"container": app.container("orders", partition_key=partition_key), "partition": "tenant"}


async def handle(message: dict, work): ...


def queue(name, **options):
    return "on_queue", (name,), options


def subscription(name, **options):
    return "on_subscription", ("events", name), options


BY_ID = Versions("version", entity="id")
CONSUMER_CASES = {
    "two queues": (queue("updated"), queue("cancelled"), True),
    "a queue and a hub": (queue("updated"), ("on_event_hub", ("changes",), {}), True),
    "two types of a topic": (subscription("a", subject="Updated"), subscription("b", subject="Cancelled"), True),
    "the partition's own id": (*(queue(name, versions=BY_ID, partition="id") for name in "ab"), True),
    "each sees every version": (subscription("a"), subscription("b"), False),
    "two handlers of a queue": (queue("a", subject="Updated"), queue("a", subject="Cancelled"), False),
    "other entities": (queue("a"), queue("b", versions=Versions("version", entity="customer")), False),
    "ids of unknown kinds": (queue("a", versions=BY_ID), queue("b", versions=BY_ID), False),
    "other containers": (queue("a"), queue("b", container="invoices"), False),
    "one without versions": (queue("a"), queue("b", versions=None), False),
    "a renamed queue": (queue("a", renamed_from="old"), queue("b", versions=None), False),
}


@pytest.mark.parametrize(("first", "second", "is_warned"), CONSUMER_CASES.values(), ids=CONSUMER_CASES)
def test_consumers_that_count_one_entity_separately_are_reported(warnings, first, second, is_warned):
    app, common = shop()
    for decorator, source, options in (first, second):
        container = app.container(options.get("container", "orders"), partition_key="/tenant")
        own = {"container": container, "function_name": "_".join(source)}
        getattr(app, decorator)(*source, **common | {"versions": PLAIN} | options | own)(handle)

    for _ in range(2):
        Harness(app)
    assert_warned(warnings, "their own version counters" if is_warned else None)


class Note(BaseModel):
    tenant: str
    order: str


class Change(Note):
    version: int


class CustomerChange(BaseModel):
    tenant: str
    version: int


@dataclass
class Unresolvable:
    order: "Undefined"  # noqa: F821
    version: int


def handler(versions=None, model=dict, **options):
    return model, {"versions": versions, **options}


def declare_handlers(handlers, *, strict=True):
    """Return an app whose handlers share a queue, and are named `first`, `second` and `third`."""
    app, common = shop(strict=strict)
    for name, (model, options) in zip(("first", "second", "third"), handlers, strict=False):

        async def apply(message: model, work): ...

        apply.__name__ = name
        app.on_queue("events", subject=name, **common | options)(apply)
    return app


def tenant_of(delivery):
    return delivery.session_id


NOT_STRICT = "second lacks strict=True, but shares the version counters of first"
NOT_VERSIONED = "second has no versions=, but its message has the version and the entity that first checks"
HANDLER_CASES = {
    "strict and plain": ([handler(STRICT), handler(PLAIN)], NOT_STRICT),
    "plain and strict": ([handler(PLAIN), handler(STRICT)], "first lacks strict=True"),
    "a time beside a number": ([handler(STRICT), handler(Versions("changed_at", entity="order"))], NOT_STRICT),
    "strict and none": ([handler(STRICT), handler(model=Change)], NOT_VERSIONED),
    "plain and none": ([handler(PLAIN), handler(model=Change)], NOT_VERSIONED),
    "a third handler disagrees too": ([handler(STRICT), handler(PLAIN), handler(model=Change)], NOT_STRICT),
    "a third handler is stricter": ([handler(PLAIN), handler(model=Change), handler(STRICT)], NOT_VERSIONED),
    "all strict": ([handler(STRICT, Change), handler(STRICT, Change)], None),
    "all plain": ([handler(PLAIN, Change), handler(PLAIN, Change)], None),
    "none has versions": ([handler(model=Change), handler(model=Change)], None),
    "another entity": ([handler(STRICT), handler(Versions("version", entity="customer"))], None),
    "numbered orders and timed customers in partitions of their own": (
        [
            handler(Versions("revision", entity="id", strict=True), partition="order_key"),
            handler(Versions("changed_at", entity="id"), partition="customer_key"),
        ],
        None,
    ),
    "the same fields in other partitions": ([handler(STRICT), handler(model=Change, partition="order")], None),
    "a type without a version": ([handler(STRICT), handler(model=Note)], None),
    "a type without the entity": ([handler(STRICT), handler(model=CustomerChange)], None),
    "a type with unknown fields": ([handler(STRICT), handler()], None),
    "a version from a function": ([handler(Versions(len, entity="order")), handler(model=Change)], None),
    "annotations that cannot be evaluated": (
        [handler(STRICT, partition=tenant_of), handler(model=Unresolvable, partition=tenant_of, parse=repr)],
        None,
    ),
}


@pytest.mark.parametrize(("handlers", "warning"), HANDLER_CASES.values(), ids=HANDLER_CASES)
def test_handlers_that_disagree_about_an_entitys_versions_are_reported(warnings, handlers, warning):
    app = declare_handlers(handlers)

    for _ in range(2):
        Harness(app)
    assert_warned(warnings, warning)
    assert_warned(warnings, warning and "the same versions= to every handler")


def test_an_entity_that_selects_the_partition_shares_its_counter_with_versions_that_name_none(warnings):
    handlers = [handler(Versions("version", entity="tenant", strict=True)), handler("version")]

    Harness(declare_handlers(handlers, strict=False))
    assert sum(NOT_STRICT in warning for warning in warnings) == 1
