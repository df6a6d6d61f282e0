"""Tests a handler whose client fails once. Run this file with pytest.

`verify` does not make your clients fail, so it cannot see a handler that catches or retries its own failure. To find
that bug, let the client's first call fail, and check every document that the handler writes. A handler that retried
itself would subtract the repayment twice, and one that caught the exception would store no score.
"""

# ruff: noqa: S101

from unittest.mock import AsyncMock

from idempotent_consumers import UnitOfWork
from idempotent_consumers.app import IdempotentApp
from idempotent_consumers.testing import Harness
from pydantic import BaseModel


class CreditBureau:
    async def score(self, customer_id: str) -> int:
        raise NotImplementedError("Call your credit bureau here.")


class Repayment(BaseModel):
    customer_id: str
    cents: int


app = IdempotentApp(database="shop")
credit = app.container("credit", partition_key="/customerId")
credit_bureau = app.dependency(CreditBureau)


@app.on_queue("credit-repayments", container=credit, partition="customer_id", transient=[ConnectionError])
async def repay_credit(repayment: Repayment, work: UnitOfWork) -> None:
    debt = await work.get("debt") or {"id": "debt", "cents": 0}
    work.upsert(debt | {"cents": debt["cents"] - repayment.cents})
    points = await credit_bureau.value.score(repayment.customer_id)
    work.upsert({"id": "score", "points": points})


async def test_a_repayment_is_applied_once_after_an_outage() -> None:
    bureau = AsyncMock()
    bureau.score.side_effect = [ConnectionError(), 700]
    harness = Harness(app, dependencies={credit_bureau: bureau})
    await harness.seed("credit", "c1", {"id": "debt", "cents": 100})

    await harness.send("credit-repayments", {"customer_id": "c1", "cents": 30})

    assert (await harness.get("credit", "c1", "debt"))["cents"] == 70, "The repayment must count once."
    assert await harness.get("credit", "c1", "score"), "The handler must finish its work."
