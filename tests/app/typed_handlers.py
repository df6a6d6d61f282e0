"""Deliberate typing mistakes that mypy must detect.

Each has a `type: ignore` comment. If mypy stops detecting a mistake, it reports that comment as unused and fails.
"""

from typing import Any, assert_type
from uuid import UUID

from pydantic import BaseModel

from shared import Done, Effect, Refused, SyncUnitOfWork, UnitOfWork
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


mail = Effect(name="mail", look_up=lambda _: None)


@app.on_queue("mails", container=accounts, partition=lambda delivery: delivery.session_id, effects=[mail])
def send(text: str, work: SyncUnitOfWork) -> None:
    assert_type(work.get(text), dict[str, Any] | None)
    assert_type(work.find(), list[dict[str, Any]])
    work.effect("mail", lambda key: {"id": key}, request=text)
    work.effect("mail", lambda: None, request=text)  # type: ignore[arg-type, misc]


async def charge(key: str) -> dict[str, str]:
    return {"id": key}


async def look_up_charge(key: str) -> Done:
    return Done(await charge(key))


def post(key: str) -> dict[str, str]:
    return {"id": key}


async def pay(cents: int, work: UnitOfWork, blocking_work: SyncUnitOfWork) -> None:
    receipt = await work.effect("charge", charge, request=cents)
    work.create({"id": receipt["id"], "mail": blocking_work.effect("mail", post, request=cents)["id"]})
    await work.effect("mail", post, request=cents)  # type: ignore[arg-type]
    await work.effect("charge", charge)  # type: ignore[call-arg]
    blocking_work.effect("mail", post)  # type: ignore[call-arg]


class Hold(BaseModel):
    id: str


@app.on_http("accounts/{account}/holds/{hold_id}", container=accounts, partition="account")
async def cancel(_: bytes, work: UnitOfWork, hold_id: UUID) -> None:
    assert_type(await work.get(str(hold_id), Hold), Hold | None)
    assert_type(await work.find({"status": "open"}, Hold), list[Hold])
    assert_type(await work.find({"status": "open"}, limit=5), list[dict[str, Any]])
    assert_type(work.delivery.caller, str)
    await work.find({}, dict)  # type: ignore[type-var]
    await work.get("hold", {})  # type: ignore[call-overload]
    await work.get("hold", dict)  # type: ignore[type-var]
    raise Refused("You have no such hold.", status="404")  # type: ignore[arg-type]


def read_hold(work: SyncUnitOfWork) -> None:
    assert_type(work.get("hold", Hold), Hold | None)
    assert_type(work.find({}, Hold, limit=5), list[Hold])
