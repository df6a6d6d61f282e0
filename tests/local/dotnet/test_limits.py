"""Tests the time to live, the message size and the batches on which the .NET clients depend."""

from datetime import UTC, datetime, timedelta

import pytest
from azure.servicebus.aio import ServiceBusClient

from local.amqp import BATCH_MESSAGE_FORMAT, Header, Message, Section, encode_section
from local.amqp.performatives import Disposition, Transfer
from local.amqp.states import Accepted, Rejected, decode_state
from local.amqp.values import Symbol, Timestamp, UInt
from local.event_hubs import EventHubs
from local.host.listeners import sdk_tuning
from local.host.listeners.service_bus_encoding import trigger_metadata
from local.service_bus import ServiceBus
from tests.local.event_hubs.builders import an_encoded_batch, an_encoded_event
from tests.local.event_hubs.links import HUB, PARTITION, TOPOLOGY
from tests.support.amqp_types import message, receive, send

from .client import connection

DAY, MAX_HEADER_TTL, FRAME = 86_400_000, 2**32 - 1, 60_000
KEY = Symbol("x-opt-partition-key")


def living(days):
    """Encode a message with a time to live as .NET does."""
    if days is None:
        return message("m", {})
    fields = encode_section(Section.PROPERTIES, ["m", *[None] * 7, Timestamp((days + 1) * DAY), Timestamp(DAY)])
    return message("m", {}, header=Header(ttl_ms=UInt(min(days * DAY, MAX_HEADER_TTL))), properties=fields)


@pytest.mark.parametrize(("limit", "asked", "days"), [(90, None, 90), (7, 30, 7), (90, 60, 60), (60, 90, 60)])
async def test_a_message_reports_its_effective_time_to_live(limit, asked, days):
    sdk_tuning.apply()
    async with ServiceBus.serving({"queues": {"q": {"defaultMessageTimeToLive": f"P{limit}D"}}}) as bus:
        await send(bus.amqp_port, "q", living(asked), living(asked))
        received = await receive(bus.amqp_port, "q")
        client = ServiceBusClient.from_connection_string(bus.connection_string)
        async with client, client.get_queue_receiver("q") as receiver:
            [for_host] = await receiver.receive_messages(max_wait_time=30)
    expiry, creation = received.properties_list()[8:10]
    assert (expiry - creation, received.header.ttl_ms) == (days * DAY, min(days * DAY, MAX_HEADER_TTL))
    expires_at = datetime.fromisoformat(trigger_metadata(for_host)["ExpiresAt"].json.strip('"')).astimezone(UTC)
    assert expires_at - for_host.enqueued_time_utc == timedelta(days=days)


@pytest.mark.parametrize(("address", "outcome"), [(f"{HUB}/Partitions/0", Accepted), (HUB, Rejected)])
async def test_only_a_batch_for_a_named_partition_may_have_several_keys(address, outcome):
    """The buffered producer chooses the partition itself, and leaves each event its own key."""
    keys = ["sku-0", None, "sku-5"]
    batch = an_encoded_batch(*(an_encoded_event(annotations={KEY: key} if key else {}) for key in keys))
    async with EventHubs.serving(TOPOLOGY) as hubs, connection(hubs.amqp_port) as client:
        await client.wire.attach_sender(address)
        client.wire.send_message(batch, message_format=BATCH_MESSAGE_FORMAT)
        assert isinstance(decode_state((await client.wire.expect(Disposition)).state), outcome)
        if outcome is Accepted:
            await client.wire.attach_receiver(PARTITION)
            client.wire.grant(len(keys))
            payloads = [(await client.wire.expect_frame(Transfer))[1] for _ in keys]
            assert [Message.parse(each).annotations.get(KEY) for each in payloads] == keys


@pytest.mark.parametrize(
    ("broker", "topology", "target", "source"),
    [(EventHubs, TOPOLOGY, f"{HUB}/Partitions/0", PARTITION), (ServiceBus, {"queues": {"q": {}}}, "q", "q")],
    ids=["Event Hubs", "Service Bus"],
)
async def test_the_largest_message_fits_the_receiving_link(broker, topology, target, source):
    async with broker.serving(topology) as service, connection(service.amqp_port) as client:
        wire = client.wire
        largest = an_encoded_event(bytes((await wire.attach_sender(target)).max_message_size - 8))
        for start in range(0, len(largest), FRAME):
            more = start + FRAME < len(largest)
            wire.send(
                Transfer(handle=UInt(0), delivery_id=UInt(0), delivery_tag=b"1", more=more), largest[start:][:FRAME]
            )
        assert isinstance(decode_state((await wire.expect(Disposition)).state), Accepted)
        announced = (await wire.attach_receiver(source)).max_message_size
        wire.grant(1)
        size, more = 0, True
        while more:
            transfer, payload = await wire.expect_frame(Transfer)
            size, more = size + len(payload), transfer.more
    assert len(largest) < size <= announced
