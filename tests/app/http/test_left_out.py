"""A header or query parameter that the library has left out never passes for one that the client has not sent."""

import json
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from shared import Delivery, Header, LikelyMistake
from shared.app import Adapters, IdempotentApp, Runtime
from shared.stores.memory import MemoryStore
from shared.testing import Harness
from shared.transports.webhooks import parked_deliveries
from tests.support.clock import ManualClock

DECLARED = ("Accept-Language", "X-Shop", "X-Id")
HEADERS = (*DECLARED, "X-Currency", "Authorization", "Content-Type")
DROPPED = ("code", "Token", "api_key", "pin")
PARAMETERS = (*DROPPED, "month", "coupon")
LOOK_UPS = {
    "get": lambda values, name: values.get(name) is not None,
    "in": lambda values, name: name in values,
    "index": lambda values, name: _has_item(values, name),
}


def _has_item(values, name):
    try:
        return bool(values[name])
    except KeyError:
        return False


def create_app(kind, look):
    app = IdempotentApp(database="shop")
    options = {"headers": ["Accept-Language"], "meaning": None, "credential_parameters": ["PIN"]}
    keys = {"partition": Header("X-Shop"), "identity": Header("X-Id")}

    @getattr(app, kind)("orders", container=app.container("shops", partition_key="/shop"), **options, **keys)
    async def place(_: bytes, work) -> None:
        work.create({"id": "order", "found": look(work.delivery)})

    return app


async def found(kind, look, query="", **headers):
    harness = Harness(create_app(kind, look))
    await harness.request("POST", f"orders?{query}", headers={"X-Shop": "s", "X-Id": "1", **headers})
    return (await harness.get("shops", "s", "order"))["found"]


KINDS = st.sampled_from(["on_http", "on_webhook"])
LOOK_UP = st.sampled_from(list(LOOK_UPS)).map(LOOK_UPS.get)


@given(KINDS, LOOK_UP, st.sampled_from(HEADERS), st.sampled_from([str, str.upper, str.lower]), st.booleans())
async def test_a_header_is_found_exactly_if_it_was_sent_or_its_look_up_raises(kind, look_up, name, spell, is_sent):
    finding = found(kind, lambda delivery: look_up(delivery.headers, spell(name)), **({name: "s"} if is_sent else {}))
    if name in DECLARED:
        assert await finding == (is_sent or name != "Accept-Language")
    else:
        with pytest.raises(LikelyMistake, match=f"header '{spell(name)}' is not declared"):
            await finding


@given(KINDS, LOOK_UP, st.sampled_from(PARAMETERS), st.booleans())
async def test_a_query_parameter_is_found_exactly_if_it_was_sent_or_its_look_up_raises(kind, look_up, name, is_sent):
    finding = found(kind, lambda delivery: look_up(delivery.query, name), f"{name}=1" if is_sent else "")
    if name in DROPPED:
        with pytest.raises(LikelyMistake, match=f"parameter '{name}' is dropped as a credential"):
            await finding
    else:
        assert await finding == is_sent


async def test_both_are_still_mappings_that_can_be_stored():
    def look(delivery):
        return [dict(delivery.headers), delivery.query, json.dumps(delivery.query)]

    headers, query, text = await found("on_http", look, "month=3&code=secret")
    assert (headers, query, text) == ({"x-shop": "s", "x-id": "1"}, {"month": ["3"]}, '{"month": ["3"]}')


@pytest.mark.parametrize("meaning", [(), ("Placed", "")], ids=["unparsed", "an event"])
def test_a_parked_event_is_read_in_the_same_way_when_it_is_resubmitted(meaning):
    adapters = Adapters(store=lambda _: MemoryStore("shop", ManualClock()))
    webhook = Runtime(create_app("on_webhook", bool), {}, adapters).consumers["orders"]
    parked = Delivery(source="http/orders", message_id=None, body=b"", headers={"x-old": "1"}, query={"month": ("3",)})

    (delivery,) = parked_deliveries(webhook, replace(parked, meaning=meaning))

    assert (delivery.headers["X-Old"], delivery.headers.get("X-Shop"), delivery.query) == ("1", None, parked.query)
    with pytest.raises(LikelyMistake):
        delivery.headers.get("X-Currency")
    with pytest.raises(LikelyMistake):
        delivery.query.get("pin")
