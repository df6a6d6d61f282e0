"""The README's new app."""

from pydantic import BaseModel

from shared import UnitOfWork
from shared.app import IdempotentApp

app = IdempotentApp(database="bank", strict=True)
accounts = app.container("accounts", partition_key="/accountId")
events = app.topic("account-events")


class Deposit(BaseModel):
    account_id: str
    cents: int


@app.on_queue("deposits", container=accounts, partition="account_id", publishes=[events])
async def deposit(message: Deposit, work: UnitOfWork) -> None:
    balance = await work.get("balance") or {"id": "balance", "cents": 0}
    work.upsert(balance | {"cents": balance["cents"] + message.cents})
    work.publish(events.message(message, subject="Deposited"))
