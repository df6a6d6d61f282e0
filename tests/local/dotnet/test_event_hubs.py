"""The Event Hubs trigger of the real host: AmqpConnectionScope, AmqpFilter and AmqpMessageConverter."""

import pytest

from local.amqp.performatives import Attach
from local.amqp.values import STRING_CODE, Array, Described, Int, Timestamp, ULong, symbols
from local.event_hubs import EventHubs

from ..event_hubs.builders import an_encoded_event
from ..event_hubs.links import HUB, PARTITION, STOLEN, TOPOLOGY, reason
from .client import connection, types

SELECTOR_CODE = ULong(0x137000000A)


@pytest.fixture
async def dotnet():
    async with EventHubs.serving(TOPOLOGY) as hubs, connection(hubs.amqp_port) as opened:
        await opened.produce(f"{HUB}/Partitions/0", an_encoded_event(b"a"), an_encoded_event(b"b"))
        yield opened


async def listen(dotnet, position):
    return await dotnet.listen(
        f"/{PARTITION}",
        settled=True,
        filters={"apache.org:selector-filter:string": Described(SELECTOR_CODE, f"amqp.annotation.x-opt-{position}")},
        properties={"com.microsoft:entity-type": Int(8), "com.microsoft:epoch": 0},
        capabilities=symbols(["com.microsoft:georeplication", "com.microsoft:enable-receiver-runtime-metric"]),
    )


async def test_partition_ids_are_strings(dotnet):
    _, hub = await dotnet.request("$management", "READ", name=HUB, type="com.microsoft:eventhub", security_token="x")
    assert hub["partition_ids"] == Array(STRING_CODE, ("0", "1"))
    assert types(hub).items() >= {"name": str, "created_at": Timestamp}.items()
    assert set(map(type, hub)) == {str}


async def test_types_of_partition_properties(dotnet):
    _, partition = await dotnet.request("$management", "READ", name=HUB, type="com.microsoft:partition", partition="0")
    assert types(partition) == {
        "name": str,
        "type": str,
        "partition": str,
        "is_partition_empty": bool,
        "begin_sequence_number": int,
        "last_enqueued_sequence_number": int,
        "last_enqueued_offset": str,
        "last_enqueued_time_utc": Timestamp,
    }


@pytest.mark.parametrize(
    ("position", "first"),
    [
        ("offset > -1", 0),
        ("offset >= 4294967296", 0),
        ("offset > @latest", 2),
        ("sequence-number > 0", 1),
        ("enqueued-time > 1", 0),
    ],
)
async def test_unquoted_start_positions(dotnet, position, first):
    link = await listen(dotnet, position)
    assert (await dotnet.wire.expect(Attach)).source is not None
    dotnet.wire.send_message(an_encoded_event(b"c"), delivery_id=2)
    await dotnet.wire.next_item()
    _, event = await link.receive()
    assert event.annotations["x-opt-sequence-number"] == first


async def test_a_new_owner_with_the_same_epoch_resumes_after_the_checkpoint(dotnet):
    link = await listen(dotnet, "offset > -1")
    await dotnet.wire.expect(Attach)
    _, event = await link.receive()
    assert types(event.annotations) == {
        "x-opt-sequence-number": int,
        "x-opt-offset": str,
        "x-opt-enqueued-time": Timestamp,
    }
    assert event.delivery_annotations["last_enqueued_sequence_number"] == 1

    link = await listen(dotnet, f"offset > {event.annotations['x-opt-offset']}")
    assert await reason(dotnet.wire) == STOLEN
    await dotnet.wire.expect(Attach)
    _, event = await link.receive()
    assert event.annotations["x-opt-sequence-number"] == 1
