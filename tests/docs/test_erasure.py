"""Checks what docs/recovery.md says about the copies that an erasure leaves."""

from datetime import UTC, datetime, timedelta

from tests.operations.conftest import azurite, hotel  # noqa: F401
from tests.support.hotel import booking
from tests.support.terminal import WHY


async def test_a_closed_claim_expires(hotel):  # noqa: F811
    await hotel.deliver(booking("r1", fault="Unaccounted"), "m1")
    [claim] = await hotel.rooms.claimed(datetime.fromtimestamp(0, UTC), datetime.now(UTC) + timedelta(days=1))
    partition, document = claim
    assert document.ttl in (None, -1)

    assert (await hotel.cli("effects", "close", "m1", *WHY)).code == 0

    assert (await hotel.rooms.read(partition, document.id)).ttl == timedelta(days=28).total_seconds()
