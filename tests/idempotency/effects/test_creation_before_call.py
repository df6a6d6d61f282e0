"""Tests that no call is made for a message whose commit is already certain to fail."""

import pytest

from shared.app import IdempotentApp
from shared.idempotency import Effect, Processed, Reason, UnitOfWork
from shared.testing import Harness


async def charge(_key):
    pass


async def creates(fee: dict, work: UnitOfWork) -> None:
    work.create({"id": fee["fee"]})
    await work.effect("charge", charge, request=fee)


async def reads_and_creates(fee: dict, work: UnitOfWork) -> None:
    await work.get(fee["fee"])
    await creates(fee, work)


def creates_in_a_thread(fee: dict, work: UnitOfWork) -> None:
    work.create({"id": fee["fee"]})
    work.effect("charge", lambda _key: None, request=fee)


@pytest.mark.parametrize("handler", [creates, reads_and_creates, creates_in_a_thread])
async def test_a_second_message_for_an_existing_document_is_rejected_before_its_call(handler):
    app = IdempotentApp(database="bank")
    accounts = app.container("accounts", partition_key="/account")
    app.on_queue("fees", container=accounts, partition="account", effects=[Effect(name="charge")])(handler)
    harness = Harness(app)

    first, second, other = [await harness.send("fees", {"account": "a", "fee": fee}) for fee in ("may", "may", "june")]

    assert (type(first), second.reason, type(other)) == (Processed, Reason.ALREADY_EXISTS, Processed)
    assert [call.request["fee"] for call in harness.calls("charge")] == ["may", "june"]
