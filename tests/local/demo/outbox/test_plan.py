"""The plan of the outbox: what is published and who has to hear of it follows from all orders and customers."""

from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from local.demo.documents import MARKER, OUTBOX, Document, by_kind
from local.demo.orders import plan as orders
from local.demo.outbox.plan import EVENT, SUBSCRIBERS, draw, outlook, with_orders_over_http
from local.demo.parameters import Parameters
from local.demo.payments.plan import CHARGED
from local.demo.payments.plan import draw as draw_payments

parameters = st.builds(
    Parameters,
    orders=st.integers(6, 40),
    duplicates=st.floats(0, 1),
    crashes=st.integers(0, 6),
    events=st.just(0),
    seed=st.integers(0, 10**6),
)


def test_the_usual_plan_tells_of_every_order_and_customer() -> None:
    """200 orders and 20 more are told to two consumers each, and then how they were paid; 20 customers to a hub."""
    plan = draw(Parameters())
    assert len(plan.orders) == 20 - CHARGED
    assert by_kind(plan.effects) == {
        EVENT: 20,
        MARKER: 2 * 220,
        "notification": 220,
        OUTBOX: 2 * 220 + 20,
        "payment": 220,
    }


def test_an_order_over_http_is_told_like_any_other() -> None:
    """It is known only when it is there; an order of the plan that is there too counts once."""
    plan = draw(Parameters())
    found = [Document("orders", id, {"type": "order"}) for id in ("1001", "web-1")]
    more = with_orders_over_http(plan, found).effects - plan.effects
    assert {effect.partition for effect in more} == {"web-1"}
    assert by_kind(more) == {MARKER: 2, "notification": 1, OUTBOX: 2, "payment": 1}


@given(parameters)
def test_its_orders_are_those_that_the_other_story_counts_and_does_not_place(given: Parameters) -> None:
    """Or they would be lost there, or doubled here. The first few are those of the payments' story."""
    size = {"orders": given.orders, "duplicates": given.duplicates, "crashes": given.crashes, "seed": given.seed}
    payments = draw_payments(given)
    assert [*payments.dies_on, *payments.placed, *draw(given).orders] == orders.draw(**size).elsewhere


@given(parameters)
def test_both_mishaps_have_an_order_of_their_own(given: Parameters) -> None:
    """And other orders are left undisturbed."""
    plan = draw(given)
    places = [-1, *([] if plan.dies_at is None else [plan.dies_at]), plan.cut_at, len(plan.orders)]
    assert (plan.dies_at is not None) == (given.crashes > 0)
    assert all(after - before > 1 for before, after in pairwise(places))


@pytest.mark.parametrize("crashes", [0, 1])
def test_a_crash_is_foretold_where_there_is_one(crashes: int) -> None:
    """In lines that fit a terminal."""
    told = outlook(draw(Parameters(orders=9999, crashes=crashes)))
    assert ("crash" in told) == bool(crashes)
    assert f"{len(SUBSCRIBERS)} other consumers" in told
    assert max(len(line) for line in told.splitlines()) <= 100
