"""A fake payment provider, a consumer that calls it as an effect, and an exception that imitates a crash."""

from datetime import timedelta
from typing import Any

from shared.idempotency import CannotSay, Claims, Done, Effect, IdempotentConsumer, UnitOfWork
from tests.support.counter import Bench

DAY = timedelta(days=1)
LEASE = Claims(lease=timedelta(seconds=30), skew=timedelta(seconds=60))


class WorkerDied(BaseException):
    """Ends an invocation without the clean-up that follows an ordinary exception."""


class Provider:
    """The other side of a payment, with its books. It charges as often as it is told, unless it honours keys."""

    def __init__(self, *, honours_keys: bool = True) -> None:
        self.honours_keys = honours_keys
        self.charges: list[str] = []
        self.calls = 0
        self.before: list[Exception] = []
        """Raised instead of charging, one a call."""
        self.after: list[Exception] = []
        """Raised instead of an answer, once it has charged."""

    async def charge(self, key: str) -> dict[str, Any]:
        self.calls += 1
        if self.before:
            raise self.before.pop(0)
        if not (self.honours_keys and key in self.charges):
            self.charges.append(key)
        if self.after:
            raise self.after.pop(0)
        return {"receipt": key[:4]}

    async def look_up(self, key: str) -> Done | None:
        return Done({"receipt": key[:4]}) if key in self.charges else None

    async def cannot_say(self, _: str) -> Done | None:
        raise CannotSay


def paying(bench: Bench, provider: Provider, *names: str, **changes: Any) -> IdempotentConsumer[dict[str, Any]]:
    """A consumer that charges, and writes down the receipts."""
    names = names or ("charge",)

    async def pay(message: dict[str, Any], work: UnitOfWork) -> Any:
        receipts = [await work.effect(name, provider.charge, request=message) for name in names]
        account = await work.get("account")
        total = (account["total"] if account else 0) + 1
        if account:
            work.replace({**account, "total": total})
        else:
            work.create({"id": "account", "total": total})
        return receipts

    settings: dict[str, Any] = {"keys_honoured_for": DAY if provider.honours_keys else timedelta()}
    settings |= {name: changes.pop(name) for name in ("look_up", "keys_honoured_for") if name in changes}
    effects = tuple(Effect(name=name, **settings) for name in names)
    return bench.consumer(handler=pay, effects=effects, claims=LEASE, **changes)
