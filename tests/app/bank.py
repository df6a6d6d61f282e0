"""A deposit message and its handler, which the tests register with different decorators."""

from decimal import Decimal

from pydantic import BaseModel

from shared import UnitOfWork

BODY = {"account_id": "a", "amount": "0.10"}


class Deposit(BaseModel):
    account_id: str
    amount: Decimal
    revision: int = 0


class Balance(BaseModel):
    id: str = "balance"
    amount: Decimal = Decimal(0)


async def deposit(message: Deposit, work: UnitOfWork) -> Balance:
    balance = Balance(**await work.get("balance") or {})
    balance.amount += message.amount
    work.upsert(balance)
    return balance


def triggers(app):
    return {each.get_function_name(): each.get_trigger().get_dict_repr() for each in app.get_functions()}
