"""The ledger of orders over HTTP: clients that were told the truth pass, and every lie is told."""

from collections.abc import Callable

import pytest

from local.demo.documents import Document
from local.demo.parameters import Parameters
from local.demo.report import differences
from local.demo.web.ledger import CREATED, KEY_REUSED, Answer, reckon, rows
from local.demo.web.plan import Plan, draw

PLAN = draw(Parameters(orders=50, duplicates=0.6, crashes=0, seed=2))

type Found = tuple[dict[str, list[Answer]], list[Document]]


def perfect(plan: Plan) -> Found:
    """What clients and database say when all went as planned."""
    answers: dict[str, list[Answer]] = {}
    documents: list[Document] = []
    for order in plan.orders:
        id = f"web-{order.order_id}"
        answers[order.order_id] = [Answer(CREATED, False, id, id)]
        documents.append(Document("orders", id, {"type": "order", "customerId": order.customer_id}))
        documents += [
            Document("orders", id, {"type": "order-line", "sku": line.sku, "quantity": line.quantity})
            for line in order.lines
        ]
    for order in (*plan.twice, *plan.again):
        [first, *_] = answers[order.order_id]
        answers[order.order_id].append(Answer(CREATED, True, first.body, first.order_id))
    answers[plan.reused.order_id].append(Answer(KEY_REUSED, False, "problem", ""))
    return answers, documents


def wrong(found: Found) -> set[str]:
    """The rows that differ."""
    return {line.partition(":")[0] for line in differences(rows(PLAN, reckon(PLAN, *found)))}


def test_a_run_as_planned_has_no_differences() -> None:
    """Every row is as it has to be."""
    assert wrong(perfect(PLAN)) == set()


def another_answer(answers: dict[str, list[Answer]], documents: list[Document]) -> None:
    answers[PLAN.again[0].order_id][-1] = Answer(CREATED, True, "something else", "web-0")


def a_second_order(answers: dict[str, list[Answer]], documents: list[Document]) -> None:
    documents.append(Document("orders", "web-0", documents[0].content))


def no_order(answers: dict[str, list[Answer]], documents: list[Document]) -> None:
    del documents[0]


def a_reused_key_that_is_granted(answers: dict[str, list[Answer]], documents: list[Document]) -> None:
    [*_, first, _] = answers[PLAN.reused.order_id]
    answers[PLAN.reused.order_id][-1] = first


@pytest.mark.parametrize(
    ("change", "told"),
    [
        (another_answer, {"conflicting responses to one key"}),
        (a_second_order, {"documents order", "doubled"}),
        (no_order, {"documents order", "lost"}),
        (a_reused_key_that_is_granted, {"responses with an order", "rejected for a key with other content"}),
    ],
)
def test_whatever_goes_wrong_has_its_row(change: Callable[..., None], told: set[str]) -> None:
    """Nothing else hides it."""
    found = perfect(PLAN)
    change(*found)
    assert told <= wrong(found)
