"""Tests how the ids, bodies and metadata of an Event Hubs batch are converted to `Delivery` objects."""

import json
from collections.abc import Sequence
from datetime import UTC, datetime

import pytest
from azure.functions import EventHubEvent
from hypothesis import given
from hypothesis import strategies as st

from shared.transports.event_batch import Arrival, MetadataMismatch, arrivals_in
from shared.transports.parking import Position
from tests.support import examples
from tests.support.event_batches import FIRST, HUB, PARTITION, Sent, batch, movement

MAX_BODY_BYTES = 100_000


def read(events: Sequence[EventHubEvent], *, hub: str, attempt: int, keyless: bool) -> tuple[Arrival, ...]:
    return arrivals_in(events, hub=hub, attempt=attempt, keyless=keyless, max_body_bytes=MAX_BODY_BYTES)


def arrivals(*sent: Sent, keyless: bool = False, attempt: int = 1, first: int = FIRST) -> tuple[Arrival, ...]:
    return read(batch(*sent, first=first), hub=HUB, attempt=attempt, keyless=keyless)


def identity(sent: Sent, *, keyless: bool = False) -> tuple[str, str | None]:
    [arrival] = arrivals(sent, keyless=keyless)
    return arrival.delivery.source, arrival.delivery.message_id


def test_an_event_becomes_a_delivery_with_all_its_metadata() -> None:
    sent = movement()
    sent.properties = {"tenant": "a", "n": 1}
    sent.system = {"content-type": "application/json", "subject": "moved", "correlation-id": "c-1"}
    [arrival] = arrivals(sent, attempt=3)
    assert arrival.position == Position(hub=HUB, partition=PARTITION, sequence_number=FIRST, part=0)
    delivery = arrival.delivery
    assert (delivery.source, delivery.message_id, delivery.partition_key) == (HUB, "m-1", "sku-1")
    assert (delivery.body, delivery.attempt) == (sent.body, 3)
    assert dict(delivery.properties) == {"tenant": "a", "n": 1}
    assert (delivery.content_type, delivery.subject, delivery.correlation_id) == ("application/json", "moved", "c-1")
    assert delivery.enqueued_at == datetime(2026, 1, 31, 12, 0, 0, 123456, UTC)


@pytest.mark.parametrize("body", [b"\x1f\x8b\x08\x00\xff\xfe", b"", b"null", "é".encode("utf-16")])
def test_bodies_are_passed_on_without_decoding(body: bytes) -> None:
    [arrival] = arrivals(Sent(body=body, message_id="1"))
    assert arrival.delivery.body == body


def test_a_producer_id_is_the_identity_in_every_partition() -> None:
    assert identity(movement()) == (HUB, "m-1")
    [copy] = read(batch(movement(), first=7, partition="0"), hub=HUB, attempt=1, keyless=False)
    assert (copy.delivery.source, copy.delivery.message_id) == (HUB, "m-1")


@pytest.mark.parametrize("missing", [None, ""])
def test_an_event_without_a_producer_id_has_no_id_by_default(missing: str | None) -> None:
    assert identity(Sent(message_id=missing)) == (HUB, None)


@pytest.mark.parametrize("missing", [None, ""])
def test_keyless_events_are_identified_by_their_position(missing: str | None) -> None:
    assert identity(Sent(message_id=missing), keyless=True) == (f"{HUB}/{PARTITION}", str(FIRST))


@pytest.mark.parametrize("placeholder", ["None", "null", "00000000-0000-0000-0000-000000000000"])
def test_a_placeholder_id_is_not_replaced_by_the_position(placeholder: str) -> None:
    """A message id such as "null" is kept. The consumer then rejects the event, which exposes the producer's bug."""
    assert identity(Sent(message_id=placeholder), keyless=True) == (HUB, placeholder)


def test_the_offset_is_not_part_of_the_identity() -> None:
    """After a failover the same event has another offset, which may not be a number."""
    identities = []
    for offset in (1000, -1):
        events = batch(Sent())
        system = events[0].metadata["SystemPropertiesArray"]
        system[0] |= {"Offset": offset, "OffsetString": f"2:{offset}:9"}
        again = batch(Sent(), SystemPropertiesArray=system)
        [arrival] = read(again, hub=HUB, attempt=1, keyless=True)
        identities.append((arrival.delivery.source, arrival.delivery.message_id))
    assert identities[0] == identities[1]


@pytest.mark.parametrize("name", ["messageId", "message-id", "MessageId"])
def test_application_properties_are_not_used_as_the_id(name: str) -> None:
    """No standard application property holds a message id, so a consumer must name one in its `identity` option."""
    assert identity(Sent(properties={name: "x"})) == (HUB, None)


def test_metadata_is_matched_when_only_some_events_have_keys_or_ids() -> None:
    """The Functions host omits empty values from metadata arrays, so array indexes may not match the events."""
    sent = [Sent(key="a"), Sent(), Sent(key="c", message_id="3"), Sent(properties={"n": 4})]
    found = [arrival.delivery for arrival in arrivals(*sent)]
    assert [delivery.partition_key for delivery in found] == ["a", None, "c", None]
    assert [delivery.message_id for delivery in found] == [None, None, "3", None]
    assert [dict(delivery.properties) for delivery in found] == [{}, {}, {}, {"n": 4}]


@given(st.lists(st.tuples(st.booleans(), st.booleans()), min_size=1, max_size=20), st.randoms())
def test_metadata_is_matched_by_sequence_number_in_any_order(kinds, random) -> None:
    sent = [
        Sent(
            body=str(n).encode(),
            key=f"k{n}" if with_key else None,
            message_id=f"id{n}" if with_id else None,
            properties={"n": n},
        )
        for n, (with_key, with_id) in enumerate(kinds)
    ]
    events = batch(*sent)
    random.shuffle(events)
    events = events[: random.randint(1, len(events))]
    for event, arrival in zip(events, read(events, hub=HUB, attempt=1, keyless=False), strict=True):
        n = int(event.get_body())
        assert arrival.position.sequence_number == FIRST + n
        assert arrival.delivery.properties == {"n": n}
        assert (arrival.delivery.partition_key, arrival.delivery.message_id) == (sent[n].key, sent[n].message_id)


@pytest.mark.parametrize("properties", [[], [{}], [{}, {}, {}], None, {}])
def test_metadata_arrays_of_different_lengths_raise(properties: object) -> None:
    with pytest.raises(MetadataMismatch, match="length"):
        read(batch(movement("1"), movement("2"), PropertiesArray=properties), hub=HUB, attempt=1, keyless=True)


def test_a_missing_or_repeated_sequence_number_raises() -> None:
    events = batch(movement("1"), movement("2"))
    system = events[0].metadata["SystemPropertiesArray"]
    for broken in ([system[0], system[0]], [system[0], system[1] | {"SequenceNumber": None}]):
        with pytest.raises(MetadataMismatch):
            read(batch(movement("1"), movement("2"), SystemPropertiesArray=broken), hub=HUB, attempt=1, keyless=True)
    other = batch(movement("3"), first=FIRST + 2)
    with pytest.raises(MetadataMismatch, match=str(FIRST + 2)):
        read([*events, *other], hub=HUB, attempt=1, keyless=True)


@pytest.mark.parametrize("partition_context", [None, {}, {"PartitionId": None}, {"PartitionId": ""}, "partition 2"])
def test_a_missing_partition_id_raises(partition_context: object) -> None:
    """Sequence numbers are unique only within a partition, so the partition id is needed to identify an event."""
    with pytest.raises(MetadataMismatch, match="partition"):
        read(batch(movement(), PartitionContext=partition_context), hub=HUB, attempt=1, keyless=True)


def test_an_empty_batch_has_no_deliveries() -> None:
    """The trigger can be invoked with no events after a receive timeout."""
    assert read([], hub=HUB, attempt=1, keyless=False) == ()


def test_a_structured_cloud_event_is_identified_by_source_and_id() -> None:
    text = examples.cloud_event_text(id="e-1", source="/shop")
    [arrival] = arrivals(Sent(body=text.encode(), message_id="m-9", key="k"), keyless=True)
    delivery = arrival.delivery
    assert (delivery.source, delivery.message_id, delivery.body) == ("/shop", "e-1", b'{"n": 1}')
    assert delivery.partition_key == "k"


@pytest.mark.parametrize("prefix", ["cloudEvents:", "cloudEvents_", "Ce-"])
def test_a_binary_cloud_event_is_identified_by_source_and_id(prefix: str) -> None:
    attributes = {"specversion": "1.0", "id": "e-1", "source": "/shop", "type": "moved"}
    sent = Sent(body=b"\x00", message_id="m-9", properties={prefix + name: value for name, value in attributes.items()})
    assert identity(sent) == ("/shop", "e-1")


def test_cloud_events_in_one_array_get_different_part_numbers() -> None:
    """CloudEvents sent in one Event Hubs event share its sequence number, so each also gets an index (`part`).

    The index ensures that each gets its own row in the table of rejected events.
    """
    text = "[" + ", ".join(examples.cloud_event_text(id=f"e-{n}") for n in range(3)) + "]"
    found = arrivals(Sent(body=text.encode()), movement())
    assert [arrival.delivery.message_id for arrival in found] == ["e-0", "e-1", "e-2", "m-1"]
    assert [arrival.position.part for arrival in found] == [0, 1, 2, 0]
    assert [arrival.position.sequence_number - FIRST for arrival in found] == [0, 0, 0, 1]


def test_a_cloud_event_with_an_empty_id_gets_no_keyless_id() -> None:
    text = json.dumps({"specversion": "1.0", "type": "t", "source": "/shop", "id": "", "data": 1})
    assert identity(Sent(body=text.encode()), keyless=True)[1] is None


def test_an_empty_cloud_event_batch_does_not_shift_other_positions() -> None:
    empty = Sent(body=b"[]", message_id="m-9", system={"content-type": "application/cloudevents-batch+json"})
    [arrival] = arrivals(empty, movement())
    assert (arrival.delivery.message_id, arrival.position.sequence_number, arrival.position.part) == (
        "m-1",
        FIRST + 1,
        0,
    )


def test_an_invalid_array_element_has_its_own_part_and_no_id() -> None:
    text = f'[{examples.cloud_event_text(id="e-0")}, {{"note": 1}}, {examples.cloud_event_text(id="e-2")}]'
    found = arrivals(Sent(body=text.encode()), keyless=True)
    assert [(arrival.delivery.message_id, arrival.position.part) for arrival in found] == [
        ("e-0", 0),
        (None, 1),
        ("e-2", 2),
    ]


def test_an_oversized_event_is_not_split() -> None:
    text = f"[{examples.cloud_event_text()}]".encode()
    for body, parts in (
        (text + b" " * (MAX_BODY_BYTES - len(text)), ["1001/placed"]),
        (text + b" " * MAX_BODY_BYTES, ["m-9"]),
    ):
        found = arrivals(Sent(body=body, message_id="m-9"))
        assert [arrival.delivery.message_id for arrival in found] == parts
