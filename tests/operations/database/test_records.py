"""Tests that the records of crashed and failing messages change nothing that operators or the relay see."""

from datetime import UTC, datetime, timedelta

from shared.idempotency import Delivery, Unsent
from shared.idempotency.handlers.attempt_records import AttemptRecords
from shared.idempotency.retries.failure_records import first_failure
from tests.support.hotel import booking


async def test_records_do_not_disturb_the_commands_or_the_relay(hotel):
    async def reports():
        commands = (["status"], ["explain", "b1"], ["effects", "list"], ["outbox", "list"], ["effects", "relist"])
        ran = [await hotel.cli(*command, *(["--dry-run"] if "relist" in command else [])) for command in commands]
        return [(each.code, each.out, each.err) for each in ran]

    await hotel.deliver(booking("1"), "b1")
    before = await reports()
    event = Delivery(source="bookings", message_id="b1", body=booking("1"))
    await first_failure(hotel.rooms, "bookings", event, datetime.now(UTC), timedelta(hours=1))
    assert await AttemptRecords(hotel.rooms, "bookings", "digest").record_if_first()
    assert await reports() == before
    assert [code for code, *_ in before] == [0] * 5
    record = await hotel.rooms.read("marker-attempts-digest", "marker-attempts-digest")
    assert Unsent.read(record.body, partition=record.id, etag=record.etag) is None
