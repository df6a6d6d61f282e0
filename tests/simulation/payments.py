"""The other side of a payment: outside the database, with books of its own, and what must hold of them."""

import math
from collections import defaultdict
from typing import Any

from shared.idempotency import Done, Effect, Marker, Refused
from shared.idempotency.config.effects import idempotency_key

from .database import Commit, Database
from .oracle import Violation, marker_in
from .plan import Provider


class Payments:
    """Charges orders, and says what it did as far as the plan has it."""

    def __init__(self, provider: Provider, database: Database) -> None:
        self._provider = provider
        self.longest_call = Effect(name="charge").deadline.total_seconds() if provider.can_be_asked else math.inf
        """The seconds within which a request takes effect, or never. The library assumes this only for look-ups."""
        self.declined: set[str] = set()
        """Orders that it will not charge."""
        self._database = database
        self._charges: defaultdict[str, list[str]] = defaultdict(list)
        """The books: the receipts of every order."""
        self._receipts: dict[str, str] = {}
        """By key."""

    def charge(self, key: str, order: str) -> str:
        """Charge, unless a key is honoured that was charged before. Raises `Refused` for an order that was declined."""
        if order in self.declined:
            raise Refused("declined")
        if not (self._provider.honours_keys and key in self._receipts):
            receipts = self._charges[order]
            receipts.append(f"receipt {len(receipts)} of {order}")
            self._receipts[key] = receipts[-1]
            if len(receipts) > 1:
                raise Violation(f"{order} was charged twice")
        return self._receipts[key]

    def decline(self, order: str) -> None:
        """Never charge an order, unless that is done."""
        if order not in self._charges:
            self.declined.add(order)

    def look_up(self, key: str) -> Done | None:
        """What became of a key."""
        return Done(self._receipts[key]) if key in self._receipts else None

    def committed(self, commit: Commit) -> None:
        """What is done is never undone, and what an effect has answered is never forgotten."""
        for id, kept in commit.after.items():
            stored, earlier = marker_in(kept.document.body), commit.before.get(id)
            before = marker_in(earlier.document.body) if earlier else None
            if stored == before or stored is None:
                continue
            if before and "claim" in stored and "claim" not in before:
                raise Violation(f"{id} was done, and is claimed again")
            self._keeps_results(id, Marker.from_json(stored), Marker.from_json(before) if before else None)

    def _keeps_results(self, id: str, marker: Marker, before: Marker | None) -> None:
        for name, record in before.effects.items() if before else ():
            if record.done and not ((kept := marker.effects.get(name)) and kept.done and kept.result == record.result):
                raise Violation(f"{id} has lost what {name} had answered")
        result: Any = marker.result or {"did": []}
        for verb, receipt, _ in result["did"]:
            if verb == "charge" and [receipt] != self._charges[result["tag"]]:
                raise Violation(f"{result['tag']} was charged as {self._charges[result['tag']]}, and says {receipt}")

    def finished(self) -> None:
        """Of every charge a marker speaks, so that somebody can find it."""
        known: set[str] = set()
        for partition in self._database.past:
            for document in self._database.living(partition, self._database.latest(partition)).values():
                if stored := marker_in(document.body):
                    marker = Marker.from_json(stored)
                    known |= {idempotency_key(partition, marker.key, name) for name in marker.effects}
        if forgotten := self._receipts.keys() - known:
            raise Violation(f"{[self._receipts[key] for key in forgotten]}: nobody knows of it")
