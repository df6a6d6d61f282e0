"""On a route with `identity=`, a request follows an earlier try only if none of that try's calls can have happened."""

import asyncio
from dataclasses import replace
from datetime import timedelta
from functools import partial

import pytest

from shared import Done, Effect, NotPerformed, Refused, Superseded, TransientFailure, UnitOfWork
from shared.app import IdempotentApp
from shared.idempotency import Ignore
from shared.idempotency.config.effects import idempotency_key
from shared.idempotency.database.ids import MARKER_PREFIX
from shared.idempotency.database.store import Replace
from shared.idempotency.effects.reconciliation import reconcile
from shared.idempotency.effects.resolution import close_claim, resolve_effect
from shared.idempotency.effects.stored_claims import StoredClaim
from shared.idempotency.markers.cache import CompletedMarkers
from shared.idempotency.markers.marker import Marker
from shared.testing import Harness, Request
from shared.testing.calls import CallKind

LEASE_HAS_ENDED = timedelta(minutes=5)
NO_KEY = ""
NEW_FIELDS = ("request", "predecessors", "declined")


class Shop:
    """The card says what the provider does. Any other card than these is charged."""

    def __init__(self, *, has_look_up=True, route="on_http", **options):
        self.calls = []
        self.charged = {}
        self.is_silent = True
        app = IdempotentApp(database="shop")
        effect = Effect(name="charge", look_up=self.look_up if has_look_up else None, deadline=timedelta(seconds=15))
        effects = [effect, Effect(name="quote", repeatable=True)]
        options = {"identity": "order", "partition": "order", "effects": effects} | options
        getattr(app, route)("pay", container=app.container("orders", partition_key="/order"), **options)(self.handler())
        self.harness = Harness(app, real_effects=True)
        self.store = self.harness._sandbox.stores["orders"].memory

    def handler(self):
        async def pay(payment: dict, work: UnitOfWork) -> str:
            if "quote" in payment:
                await work.effect("quote", partial(self.charge, payment["quote"]), request=payment["quote"])
            for number, card in enumerate(payment["cards"]):
                try:
                    await work.effect("charge", partial(self.charge, card), key=number, request=card)
                except Refused as decline:
                    if "answer" in payment:
                        raise Refused(payment["answer"], status=403) from decline
                    if "is_stale" in payment:
                        raise Superseded("The order has changed.") from decline
                    raise
            if "answer" in payment:
                raise Refused(payment["answer"], status=403)
            return "paid"

        return pay

    async def charge(self, card, key):
        if card == "unreachable":
            raise NotPerformed("No connection.")
        self.calls.append((card, key))
        await asyncio.sleep(12 if card == "slow" else 0)
        if card.startswith("empty"):
            raise Refused(f"{card} was declined.", status=402)
        if card != "lost request":
            self.charged[key] = card
        if card.startswith("lost"):
            raise TransientFailure("No response.")
        return key

    async def look_up(self, key):
        if self.is_silent:
            raise TransientFailure("No response.")
        return Done(key) if key in self.charged else None

    async def response(self, key, *cards, **fields):
        request = Request("POST", "pay", {"order": "o1", "cards": cards, **fields}, idempotency_key=key)
        (invocation,) = await self.harness._submit(request)
        return invocation.response

    async def pay(self, key, *cards, **fields):
        response = await self.response(key, *cards, **fields)
        return response.status_code if response.status_code != 409 else response.json()["type"].rpartition(":")[2]

    @property
    def consumer(self):
        (declared,) = self.harness._sandbox._runtime.consumers.values()
        return replace(declared.consumer, store=self.store)

    @property
    def document(self):
        (id,) = (id for id in self.store._partitions["o1"] if id.startswith(MARKER_PREFIX))
        return self.harness._sandbox.run(self.store.read("o1", id)).result()

    async def reconcile(self):
        await self.harness.advance(LEASE_HAS_ENDED)
        self.is_silent = False
        self.harness._sandbox.run(reconcile(self.store, [self.consumer])).result()

    async def edit_marker(self, edit):
        document = self.document
        edit(document.body["marker"])
        await self.store.commit("o1", [Replace(document.id, document.body, document.etag)])

    async def rewrite_as_0_16(self):
        """That release keeps only the fields that it knows."""
        await self.edit_marker(lambda marker: [marker.pop(name, None) for name in NEW_FIELDS])


async def test_another_card_follows_a_decline_with_a_key_of_its_own():
    shop = Shop()

    assert [await shop.pay("k1", "empty"), await shop.pay("k2", "visa")] == [402, 200]
    assert len({key for _, key in shop.calls}) == 2


async def test_another_card_follows_a_call_that_was_not_performed():
    shop = Shop()

    assert [await shop.pay("k1", "unreachable"), await shop.pay("k2", "visa")] == [503, 200]
    assert await shop.pay("k1", "unreachable") == "already-exists"


async def test_another_card_follows_a_repeatable_call():
    shop = Shop()

    assert [await shop.pay("k1", "unreachable", quote="fee"), await shop.pay("k2", "visa")] == [503, 200]


async def test_another_card_follows_a_decline_that_the_handler_took_for_stale():
    shop = Shop()

    assert [await shop.pay("k1", "empty", is_stale=True), await shop.pay("k2", "visa")] == ["superseded", 200]


@pytest.mark.parametrize("later", [[], ["empty too"], ["empty too", "visa"]], ids=["at once", "overtaken", "paid"])
@pytest.mark.parametrize("fields", [{}, {"answer": "Try another card."}], ids=["the provider's", "the handler's"])
@pytest.mark.parametrize("key", ["k1", NO_KEY])
async def test_a_retry_gets_its_decline_without_a_call(later, fields, key):
    shop = Shop()
    first = await shop.response(key, "empty", **fields)
    for number, card in enumerate(later):
        await shop.pay(f"later-{number}", card)

    retry = await shop.response(key, "empty", **fields)

    assert (retry.status_code, retry.json()) == (403 if fields else 402, first.json())
    assert [card for card, _ in shop.calls] == ["empty", *later]


@pytest.mark.parametrize("first_key", ["k1", NO_KEY])
@pytest.mark.parametrize("between", [[], ["empty too"]])
async def test_a_declined_card_is_tried_again_under_another_key(first_key, between):
    shop = Shop()
    await shop.pay(first_key, "empty")
    for card in between:
        await shop.pay("k2", card)

    await shop.pay("k3", "empty")

    assert len({key for card, key in shop.calls if card == "empty"}) == 2


async def test_a_retry_is_known_by_the_fields_that_the_route_compares():
    shop = Shop(fingerprint=Ignore("sent"))
    await shop.pay("k1", "empty", sent=1)
    await shop.pay("k2", "visa", sent=2)

    assert await shop.pay("k1", "empty", sent=3) == 402


async def test_a_second_tap_gets_the_response_of_the_first():
    shop = Shop()

    assert [await shop.pay("k1", "visa"), await shop.pay("k2", "visa")] == [200, 200]
    assert len(shop.calls) == 1


async def test_a_second_tap_continues_a_call_that_is_in_doubt():
    shop = Shop()
    await shop.pay("k1", "lost response")
    await shop.harness.advance(LEASE_HAS_ENDED)
    shop.is_silent = False

    assert await shop.pay("k2", "lost response") == 200
    assert len(shop.calls) == 1
    assert "request" not in shop.document.body["marker"]


@pytest.mark.parametrize(("cards", "answer"), [(["visa"], "already-exists"), ([], 422)], ids=["calls", "no calls"])
async def test_other_content_after_a_commit(cards, answer):
    shop = Shop()
    await shop.pay("k1", *cards)

    assert await shop.pay("k2", "amex") == answer
    assert "amex" not in shop.charged.values()


async def test_a_commit_without_a_call_keeps_the_earlier_declines():
    shop = Shop()

    assert [await shop.pay("k1", "empty"), await shop.pay("k2"), await shop.pay("k1", "empty")] == [402, 200, 402]


async def test_another_card_waits_for_a_running_call():
    shop = Shop()

    assert await asyncio.gather(shop.pay("k1", "slow"), shop.pay("k2", "amex")) == [200, "busy"]


async def test_another_card_waits_for_a_worker_that_holds_the_claim_without_a_call():
    shop = Shop()
    await shop.pay("k1", "unreachable")
    await shop.edit_marker(lambda marker: marker["claim"].update(released=False))

    assert await shop.pay("k2", "amex") == "busy"


@pytest.mark.parametrize(
    ("cards", "has_look_up", "before", "after"),
    [
        (["lost request"], True, "busy", 200),
        (["lost response"], True, "busy", "blocked"),
        (["lost request"], False, "blocked", "blocked"),
        (["visa", "lost request"], True, "blocked", "blocked"),
        (["visa", "empty"], True, "blocked", "blocked"),
    ],
)
async def test_another_card_before_and_after_the_earlier_calls_are_looked_up(cards, has_look_up, before, after):
    shop = Shop(has_look_up=has_look_up)
    await shop.pay("k0", "empty")
    await shop.pay("k1", *cards)
    await shop.harness.advance(LEASE_HAS_ENDED)

    assert await shop.pay("k2", "amex") == before
    await shop.reconcile()
    assert await shop.pay("k2", "amex") == after


async def test_an_operator_is_told_the_key_that_a_later_try_has_sent():
    shop = Shop(has_look_up=False)
    await shop.pay("k1", "empty")
    await shop.pay("k2", "lost response")

    stored = StoredClaim.of("o1", shop.document)
    assert shop.calls[-1][1] in stored.claim.refusal.description
    assert [step.idempotency_key for step in stored.steps] == [shop.calls[-1][1]]


async def test_the_next_call_in_doubt_of_a_later_try_is_named_by_its_own_key():
    shop = Shop(has_look_up=False)
    await shop.pay("k1", "empty")
    await shop.pay("k2", "lost response")
    await shop.edit_marker(lambda marker: marker["effects"].update(other=marker["effects"]["charge[0]"]))

    await resolve_effect(shop.consumer, "o1", shop.document.id, "other", None)

    assert shop.calls[-1][1] in shop.document.body["marker"]["claim"]["refusal"]["description"]


@pytest.mark.parametrize(
    ("fields", "status"),
    [({"key": "0" * 40}, 422), ({"fingerprint": "json.v99:" + "0" * 64}, 503)],
    ids=["another key", "an unknown fingerprint"],
)
async def test_no_request_follows_a_claim_that_it_cannot_judge(fields, status):
    shop = Shop()
    await shop.pay("k1", "empty")
    await shop.edit_marker(lambda marker: marker.update(fields))

    assert await shop.pay("k2", "visa") == status


async def test_another_card_follows_once_an_operator_has_found_no_call():
    shop = Shop(has_look_up=False)
    await shop.pay("k1", "lost request")

    await resolve_effect(shop.consumer, "o1", shop.document.id, "charge[0]", None)

    assert await shop.pay("k2", "amex") == 200


async def test_nothing_follows_a_try_that_an_operator_has_closed():
    shop = Shop()
    await shop.pay("k1", "visa", "empty")
    await close_claim(shop.consumer, "o1", shop.document.id)

    response = await shop.response("k2", "amex")

    assert (response.status_code, "settled by hand" in response.json()["detail"]) == (422, True)


async def test_a_rejection_without_a_decline_is_not_the_answer_for_good():
    shop = Shop()
    await shop.pay("k1", "unreachable")
    await shop.pay("k2", answer="Not yet.")

    assert shop.document.body["marker"]["claim"]["refusal"] is None


async def test_without_identity_the_handlers_answer_to_a_decline_is_not_stored():
    shop = Shop(identity=None)
    await shop.pay("k1", "empty", answer="Try another card.")

    assert shop.document.body["marker"]["claim"]["refusal"] is None


@pytest.mark.parametrize("options", [{"identity": None}, {"route": "on_webhook"}], ids=["a key", "a webhook"])
async def test_no_other_route_lets_other_content_follow_a_decline(options):
    shop = Shop(**options)

    await shop.pay("k1", "empty")
    await shop.pay("k1", "visa")

    assert not shop.charged


async def test_a_marker_keeps_fifty_declines_of_a_limited_length():
    shop = Shop()
    cards = [f"empty {number} {'x' * 5_000}" for number in range(52)]
    first_answers = [(await shop.response("k", card)).json() for card in cards]
    shop.calls.clear()

    assert (await shop.response("k", cards[1])).json() == first_answers[1]
    assert not shop.calls
    assert len(str(shop.document.body["marker"]["declined"])) < 120_000
    await shop.pay("k", cards[0])
    assert shop.calls


async def test_a_first_try_makes_the_same_requests_as_on_any_route():
    async def requests(**options):
        shop = Shop(**options)
        made = []

        async def gate(call):
            made.append(call.kind)
            return await call.execute()

        shop.harness._sandbox.gate = gate
        await shop.pay("k1", "visa")
        return made

    assert await requests() == await requests(identity=None) == [CallKind.COMMIT, CallKind.COMMIT]


async def test_the_stored_key_gives_release_0_16_the_idempotency_keys_of_each_try():
    shop = Shop()
    digest = None
    for number in range(3):
        await shop.pay(f"k{number}", "empty")
        stored_key = shop.document.body["marker"]["key"]
        digest = digest or shop.document.id.removeprefix(MARKER_PREFIX)

        assert shop.calls[-1][1] == idempotency_key("o1", stored_key, "charge[0]")
        assert (stored_key == digest) == (number == 0)

    await shop.pay("last", "visa")
    assert shop.document.body["marker"]["key"] == digest
    assert shop.document.body["marker"]["predecessors"] == 3


async def test_the_cache_counts_the_size_of_the_declines():
    shop = Shop()
    await shop.pay("k1", "empty " + "x" * 1_500)
    await shop.pay("k2", "visa")
    marker = Marker.from_json(shop.document.body["marker"])
    cache = CompletedMarkers(10, timedelta(days=1), max_bytes=2_000)

    cache.remember("o1", marker)

    assert cache.recall("o1", marker.key, marker.processed_at) is None


async def test_a_later_try_goes_on_after_release_0_16_has_rewritten_its_claim():
    shop = Shop()
    await shop.pay("k1", "empty")
    await shop.pay("k2", "lost response")
    await shop.rewrite_as_0_16()
    await shop.reconcile()

    assert await shop.pay("k2", "lost response") == 200
    assert len(shop.charged) == 1


async def test_a_decline_of_release_0_16_is_repeated_under_any_key():
    shop = Shop()
    await shop.pay("k1", "empty")
    await shop.rewrite_as_0_16()

    answers = [await shop.pay("k1", "empty"), await shop.pay("k2", "visa"), await shop.pay("k1", "empty")]

    assert answers == [402, 200, 402]
    assert [card for card, _ in shop.calls] == ["empty", "visa"]
