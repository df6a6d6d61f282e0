"""Tests what docs/event-hubs.md says about its consumers, where the guide shows no output for it."""

from shared.testing import Harness

from .pages import load


async def test_an_event_without_an_id_is_parked_by_each_consumer_group():
    harness = Harness(load("event-hubs.md").app)
    await harness.send("scans", {"parcel_id": "p1", "depot": "BER"}, message_id="")
    parked = sorted((each.consumer, each.reason) for each in harness.rejected())
    assert parked == [("scans/$Default", "NoStableKey"), ("scans/billing", "NoStableKey")]
