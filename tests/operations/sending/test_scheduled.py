"""`send --scheduled` waits for the outbox only if that may have a message for its destination."""

import pytest

from shared.idempotency import Create
from shared.operations.sending import scheduled


@pytest.mark.parametrize(
    ("unsent", "is_sent"),
    [(["Mail"], False), (["news"], True), (["news", "news"], False)],
    ids=["its own", "another", "more than were read"],
)
async def test_the_wait_ends_when_no_unsent_message_can_be_for_the_destination(hotel, monkeypatch, unsent, is_sent):
    monkeypatch.setattr(scheduled, "MAX_RESULTS", 2)
    for number, destination in enumerate(unsent):
        document = {"type": "outbox", "destination": destination, "unsent": 1}
        await hotel.rooms.commit("1", [Create(f"outbox-{number}", document)])

    assert await scheduled.wait_for_outbox(hotel.services, "mail", seconds=0) is is_sent
