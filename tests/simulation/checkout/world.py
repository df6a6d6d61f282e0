"""One order, with its customer, its provider and the deployed release. Each seed is one such story."""

import asyncio
from dataclasses import replace
from datetime import timedelta
from random import Random
from typing import NamedTuple

from .provider import Provider
from .releases import PROVIDERS

_CUSTOMER = {"X-MS-CLIENT-PRINCIPAL-ID": "ann"}
_CARDS = ("good", "low", "low", "void")
_PAUSES = (0, 1, 20, 100, 300, 4000)
_RECONCILED_AFTER = 300
_CALL_HAS_ENDED = 20
_NO_KEY = ""
_NO_ANSWER = ("none", "503")


class Violation(Exception):
    pass


class Try(NamedTuple):
    card: str
    key: str


class World:
    """`releases` begins with this version. `reached` collects what has happened, so that a test can require it."""

    def __init__(self, seed, provider, releases, reached):
        self.random = Random(seed)  # noqa: S311
        self.provider = Provider(self, honours_keys="keys_honoured_for=" not in PROVIDERS[provider])
        self._has_look_up = "look_up=" not in PROVIDERS[provider]
        self._releases = releases
        self._reached = reached
        self._has_faults = True
        self._has_run_earlier_release = False
        self._crashed = set()
        self._sent = []
        self._declined = set()
        self._store = None

    def happens(self, fault, chance):
        has_happened = self._has_faults and self.random.random() < chance
        if has_happened:
            self._reached.add(fault)
        return has_happened

    def survive(self):
        """Raise if the calling worker has crashed, now or earlier, so that it reaches nothing again."""
        invocation = self.release.module("testing.fakes.store").INVOCATION.get(None)
        if invocation and self.happens("a crash", 0.015):
            self._crashed.add(invocation)
        if invocation in self._crashed:
            raise self.release.library.TransientFailure("The worker has crashed.")

    async def run(self):
        choose = self.random.choice
        await self._deploy(choose(self._releases))

        for _ in range(self.random.randint(2, 7)):
            await asyncio.gather(*(self._send(self._next_request()) for _ in range(choose((1, 1, 2, 3)))))
            await self._check_books()

            if self.happens("a top-up", 0.15):
                self.provider.cards_with_money.add("low")
            await self._pause(choose(_PAUSES))
            if len(self._releases) > 1 and self.happens("a deployment", 0.4):
                await self._deploy(choose(self._releases))

        await self._finish()

    async def _finish(self):
        """Without faults, a customer who repeats each request and then offers a good card gets the order paid."""
        self._has_faults = False
        await self._deploy(self._releases[0])
        await self._pause(_RECONCILED_AFTER)
        for request in [*self._sent, Try("good", "last")]:
            await self._send(request)

        is_paid = await self._check_books()
        needs_operator = not self._has_look_up and await self._listed_keys()
        _require(is_paid or needs_operator, "the customer is locked out")
        self._reached.add("paid" if is_paid else "left for an operator")

    def _next_request(self):
        if self._sent and self.random.random() < 0.4:
            return self.random.choice(self._sent)

        key = self.random.choice((_NO_KEY, "k0", *[f"k{len(self._sent)}"] * 8))
        self._sent.append(Try(self.random.choice(_CARDS), key))
        return self._sent[-1]

    async def _send(self, request):
        was_declined = request in self._declined
        answer, body = await self._answer_to(request)
        self._reached.add(answer)

        if answer == "402":
            self._declined.add(request)
            declined_cards = [entry.card for entry in self.provider.record if not entry.receipt]
            _require(request.card in declined_cards and request.card in body["detail"], "402 for another card")
        elif was_declined and not self._has_run_earlier_release:  # That release forgets the earlier declines.
            _require(answer in _NO_ANSWER, "a declined try got another answer")

        charges = self.provider.charges
        if answer == "200":
            paid_with = [(entry.card, entry.receipt["id"]) for entry in charges]
            _require((request.card, body["receipt"]) in paid_with, "200 without a charge of that card")
        if answer == "409 already-exists":
            _require(charges, "already-exists without a charge")

    async def _answer_to(self, request):
        sent = self.release.module("testing").Request(
            "POST", "orders/o1/payment", {"card": request.card}, idempotency_key=request.key, headers=_CUSTOMER
        )
        (invocation,) = await self.harness._submit(sent)
        if invocation in self._crashed:
            return "none", None

        status = invocation.response.status_code
        body = invocation.response.json()
        return f"409 {body['type'].rpartition(':')[2]}" if status == 409 else str(status), body

    async def _check_books(self):
        """Compare the order with the provider's record, and return whether it is paid."""
        order = await self.harness.get("orders", "o1", "order")
        charges = self.provider.charges

        _require(len(charges) <= 1, "charged twice")
        if "receipt" in order:
            _require([entry.receipt["id"] for entry in charges] == [order["receipt"]], "paid without a charge")
        elif charges:
            _require(charges[0].key in await self._listed_keys(), "a charge is neither committed nor listed")
        if not self._has_run_earlier_release:  # That release removes a claim, and then starts again with its key.
            _require(not self.provider.has_refused_a_reused_key, "a key was reused for another card")
        return "receipt" in order

    async def _listed_keys(self):
        listed_claims = self.release.module("idempotency.effects.stored_claims").listed_claims
        until = self.harness.now + timedelta(days=1)
        return {step.idempotency_key async for claim in listed_claims(self._store, until) for step in claim.steps}

    async def _deploy(self, release):
        """Start a harness of that release, on the documents of the one before it."""
        before = self._store
        start = {"now": self.harness.now + timedelta(seconds=_CALL_HAS_ENDED)} if before else {}
        dependencies = {release.example.provider: self.provider}

        self.release = release
        self._has_run_earlier_release |= release is not self._releases[0]
        self.harness = release.module("testing").Harness(
            release.example.app, real_effects=True, dependencies=dependencies, **start
        )
        await self.harness.seed("orders", "o1", {"id": "order", "customer": "ann", "cents": 500})

        self.harness._sandbox.gate = self._pass_to_store
        self._store = self.harness._sandbox.stores["orders"].memory
        if before:
            self._store._partitions = before._partitions
            self._store._revision = before._revision

    async def _pass_to_store(self, call):
        self.survive()
        await asyncio.sleep(self.random.expovariate(20))
        result = await call.execute()
        if call.kind.name == "COMMIT" and self.happens("a lost response from the database", 0.04):
            raise self.release.module("idempotency.errors").Doubtful("The response was lost.")
        self.survive()
        return result

    async def _pause(self, seconds):
        await self.harness.advance(timedelta(seconds=seconds))
        if seconds >= _RECONCILED_AFTER:
            sandbox = self.harness._sandbox
            (declared,) = sandbox._runtime.consumers.values()
            reconcile = self.release.module("idempotency.effects.reconciliation").reconcile
            sandbox.run(reconcile(self._store, [replace(declared.consumer, store=self._store)])).result()


def _require(holds, violation):
    if not holds:
        raise Violation(violation)
