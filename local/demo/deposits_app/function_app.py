"""A consumer that only `make run` uses. It is never deployed, because its handler has a deliberate bug.

In a checkout, `idempotent_consumers` is an alias that is set up at run time, so mypy cannot follow these imports.
"""

from typing import Any

from idempotent_consumers.app import IdempotentApp  # type: ignore[import-not-found]

from idempotent_consumers import TransientFailure, UnitOfWork  # type: ignore[attr-defined]

app = IdempotentApp(strict_topology=True)
accounts = app.container("accounts", partition_key="/account")


@app.on_queue("deposits", container=accounts, partition="account")  # type: ignore[untyped-decorator]
async def deposit(message: dict[str, Any], work: UnitOfWork) -> None:
    balance = await work.get("balance")
    if balance is None:
        raise TransientFailure("The account is not open yet.")
    # This raises KeyError if the account was opened without a `cents` field.
    work.upsert(balance | {"cents": balance["cents"] + message["cents"]})
