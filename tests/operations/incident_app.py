"""An app whose messages all fail for one cause, until a test removes it from `causes`."""

from collections.abc import AsyncGenerator
from datetime import UTC, datetime, timedelta
from functools import partial

from pydantic import BaseModel, model_validator

from shared.app import IdempotentApp, Topology
from shared.idempotency import Claims, Effect, Holding, Occurrence, Refused, UnitOfWork
from tests.docs.pages import load

app = IdempotentApp(database="shop", topology=Topology.from_json({"queues": {"orders": {"maxDeliveryCount": 2}}}))
accounts = app.container("accounts", partition_key="/account")
guide = load("examples/aiohttp_client.py")
"""The provider is called with the client from this example of the manual."""
causes = set[str]()


class Order(BaseModel):
    account: str
    cents: int

    @model_validator(mode="before")
    @classmethod
    def _accept_new_name(cls, fields: dict[str, object]) -> dict[str, object]:
        return fields if "renamed field" in causes else {"cents": fields["amount"], **fields}


@app.on_queue(
    "orders",
    container=accounts,
    partition="account",
    effects=[Effect(name="charge")],
    holding=Holding(seconds=0, tries=1),
    claims=Claims(lease=timedelta(minutes=10)),  # `status` regroups a message when its lease ends.
)
async def charge(order: Order, work: UnitOfWork) -> None:
    if "handler bug" in causes:
        raise KeyError("currency")
    request = order.model_dump()
    await work.effect("charge", partial(guide.transfer, request), request=request)
    total = await work.get("total") or {"id": "total", "cents": 0}
    work.upsert(total | {"cents": total["cents"] + order.cents})


class Fee(BaseModel):
    account: str
    cents: int = 5


fees_charged = list[Fee]()


async def fees_due(now: datetime) -> AsyncGenerator[Occurrence]:
    for account in ("a", "b", "c"):
        yield Occurrence("fee", datetime(2026, 1, 1, tzinfo=UTC), step=account)


async def charge_card(fee: Fee, idempotency_key: str) -> None:
    if fee.account == "b" and "declined card" in causes:
        raise Refused("The card was declined.")
    fees_charged.append(fee)


@app.on_timer(
    "0 30 * * * *", name="fees", container=accounts, partition="step", due=fees_due, effects=[Effect(name="charge")]
)
async def charge_fee(occurrence: Occurrence, work: UnitOfWork) -> None:
    fee = Fee(account=occurrence.step)
    await work.effect("charge", partial(charge_card, fee), request=fee)
