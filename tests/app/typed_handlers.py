"""Deliberate typing mistakes that mypy must detect.

Each has a `type: ignore` comment. If mypy stops detecting a mistake, it reports that comment as unused and fails.
"""

from typing import assert_type

from shared import UnitOfWork
from shared.app import IdempotentApp

app = IdempotentApp(database="bank")
accounts = app.container("accounts", partition_key="/accountId")


@app.on_queue("notes", container=accounts, partition=lambda delivery: delivery.session_id)
async def count(text: str, work: UnitOfWork) -> int:
    return len(text)


async def callers(work: UnitOfWork) -> None:
    assert_type(await count(text="a", work=work), int)
    await count(1, work)  # type: ignore[arg-type]
    app.on_queue("notes", container="accounts")  # type: ignore[arg-type]
    app.on_queue("notes", container=accounts, keyless=True)  # type: ignore[call-arg]
