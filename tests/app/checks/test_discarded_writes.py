"""Tests the refusal of a handler that stages a write and then always rejects its message."""

import pytest

from shared.app import DeclarationError, IdempotentApp
from shared.idempotency import Refused, Superseded, UnitOfWork
from shared.testing import Harness


class Closed(Refused):
    pass


def app_with(handler):
    app = IdempotentApp(database="bank")
    accounts = app.container("accounts", partition_key="/account")
    app.on_queue("credits", container=accounts, partition="account", function_name="credit")(handler)
    return app


async def announces(credit: dict, work: UnitOfWork) -> None:
    if not await work.get("balance"):
        work.publish(credit)
        raise Refused("No such account.")


def records(credit: dict, unit: UnitOfWork) -> None:
    for line in credit["lines"]:
        if line:
            continue
        unit.create({"id": "refusal"})
        reason = "The account is closed."
        raise Closed(reason)


async def records_a_decline(credit: dict, work: UnitOfWork) -> None:
    try:
        await work.effect("charge", print)
    except Refused:
        work.upsert({"id": "declined"})
        raise


async def deletes(credit: dict, work: UnitOfWork) -> None:
    match credit:
        case {"old": True}:
            work.delete("draft")
            raise Superseded


@pytest.mark.parametrize(
    ("handler", "write", "error"),
    [
        (announces, "work.publish", "Refused"),
        (records, "unit.create", "Closed"),
        (records_a_decline, "work.upsert", "Refused"),
        (deletes, "work.delete", "Superseded"),
    ],
)
def test_a_write_that_is_always_discarded_stops_the_app(handler, write, error):
    with pytest.raises(DeclarationError, match=f"{write} never takes effect, because the {error} .* return instead"):
        app_with(handler).get_functions()


async def relies_on_the_rollback(credit: dict, work: UnitOfWork) -> None:
    work.create({"id": "credit"})
    if credit["cents"] < 0:
        raise Refused("The amount is negative.")


async def returns_before_it_rejects(credit: dict, work: UnitOfWork) -> None:
    work.create({"id": "credit"})
    if credit["cents"] > 0:
        return
    raise Refused("The amount is negative.")


async def catches_its_own_rejection(credit: dict, work: UnitOfWork) -> None:
    try:
        work.create({"id": "credit"})
        raise Refused("The account is closed.")
    except Refused:
        return


@pytest.mark.parametrize("handler", [relies_on_the_rollback, returns_before_it_rejects, catches_its_own_rejection])
async def test_a_write_that_can_be_committed_is_accepted(handler):
    harness = Harness(app_with(handler))
    await harness.send("credits", {"account": "a", "cents": 5})
    assert [document["id"] for document in await harness.documents("accounts", "a")] == ["credit"]
