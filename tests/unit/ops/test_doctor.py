"""What `doctor` says of brokers and of the database's leases: that all is as it has to be, or what is not."""

import json
from collections.abc import AsyncIterator, Iterator, Mapping
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from azure.core.exceptions import ClientAuthenticationError, ResourceNotFoundError
from azure.cosmos.exceptions import CosmosHttpResponseError, CosmosResourceNotFoundError

from local.service_bus import ServiceBus
from ops.doctor import database, event_hubs, service_bus
from ops.doctor.checks import Check, verdict
from shared.relay.administration import administration
from shared.relay.namespace import KeyedNamespace

TOPOLOGY = Path(__file__).parents[3] / "topology.json"


async def lines(checks: Iterator[Check], about: str) -> list[str]:
    """What is said of the checks whose lines begin so."""
    return [(await verdict(check))[1] for check in checks if check.what.startswith(about)]


def an_app(**desk: Any) -> Any:
    return SimpleNamespace(desk=SimpleNamespace(**desk), consumers={}, stores={})


async def of_broker(topology: Mapping[str, Any], about: str) -> list[str]:
    """What is said of a broker that was made by some topology."""
    async with ServiceBus.serving(topology) as bus:
        namespace = KeyedNamespace(bus.connection_string)
        return await lines(service_bus.checks(an_app(administration=lambda: administration(namespace))), about)


@pytest.mark.parametrize(
    ("member", "value", "told"),
    [
        ("lockDuration", "PT30S", "lock duration is 0:00:30, not 0:01:00"),
        ("maxDeliveryCount", 5, "max delivery count is 5, not 10"),
        ("defaultMessageTimeToLive", "P1D", "default message time to live is 1 day, not 7 days"),
        ("duplicateDetectionHistoryTimeWindow", "PT1M", "time window is 0:01:00, not 0:10:00"),
        ("duplicateDetectionHistoryTimeWindow", None, "requires duplicate detection is off, not on"),
        ("requiresSession", True, "requires session is on, not off"),
        ("deadLetteringOnMessageExpiration", False, "dead lettering on message expiration is off, not on"),
    ],
)
async def test_a_queue_that_differs_from_the_topology(member, value, told) -> None:
    """The line names what differs, with both values; the other queues are well."""
    topology = json.loads(TOPOLOGY.read_text())
    assert await of_broker(topology, "queue orders") == ["ok   queue orders is as in the topology"]
    topology["queues"]["orders"][member] = value
    if value is None:
        del topology["queues"]["orders"][member]
    bad, *others = await of_broker(topology, "queue")
    assert bad.startswith("BAD  queue orders")
    assert bad.endswith(told)
    assert [line[:4] for line in others] == ["ok  ", "ok  "]


async def test_topics_and_subscriptions_that_differ_or_are_not_there() -> None:
    """They have lines of their own."""
    topology = json.loads(TOPOLOGY.read_text())
    topic = topology["topics"]["order-events"]
    topic["duplicateDetectionHistoryTimeWindow"] = "PT1M"
    topic["subscriptions"]["payments"] |= {"lockDuration": "PT5S", "defaultMessageTimeToLive": "P1D"}
    del topic["subscriptions"]["notifications"]
    [said] = await of_broker(topology, "topic")
    assert "0:01:00, not 0:10:00" in said
    missing, shorter = await of_broker(topology, "subscription")
    assert ("not there" in missing, "0:00:05, not 0:01:00" in shorter, "1 day, not 7 days" in shorter) == (True,) * 3


class Queues:
    """The SDK's client, for what no local broker does."""

    def __init__(self, answer: Any) -> None:
        self._answer = answer

    async def __aenter__(self) -> "Queues":
        return self

    async def __aexit__(self, *_: object) -> None:
        pass

    async def get_queue(self, name: str) -> Any:
        if isinstance(self._answer, Exception):
            raise self._answer
        return self._answer


async def test_a_queue_that_hands_its_messages_on() -> None:
    """Its consumer would wait for ever."""
    async with (
        ServiceBus.serving(TOPOLOGY) as bus,
        administration(KeyedNamespace(bus.connection_string)) as client,
    ):
        orders = await client.get_queue("orders")
    orders.forward_to = "sb://elsewhere/archive"
    said, *_ = await lines(service_bus.checks(an_app(administration=lambda: Queues(orders))), "queue orders")
    assert said.endswith("forward to is sb://elsewhere/archive, not nothing")


async def test_what_a_person_may_not_see_is_no_failure() -> None:
    """The line names the role that it takes, and nothing is to be mended."""
    refused = ClientAuthenticationError("Manage,EntityRead claims required for this operation.")
    [check, *_] = service_bus.checks(an_app(administration=lambda: Queues(refused)))
    assert await verdict(check) == (
        True,
        "?    queue orders is as in the topology: could not be seen, that needs role Azure Service Bus Data Owner",
    )


JUST_NOW, LONG_AGO = timedelta(), timedelta(hours=2)


class Hub:
    """The SDK's client of a hub with two partitions."""

    def __init__(self, *last: int) -> None:
        self._last = last

    async def __aenter__(self) -> "Hub":
        return self

    async def __aexit__(self, *_: object) -> None:
        pass

    async def get_partition_ids(self) -> list[str]:
        return [str(number) for number, _ in enumerate(self._last)]

    async def get_partition_properties(self, id: str) -> dict[str, Any]:
        last = self._last[int(id)]
        return {
            "id": id,
            "is_empty": last < 0,
            "beginning_sequence_number": 0,
            "last_enqueued_sequence_number": last,
            "last_enqueued_time_utc": datetime.now(UTC) - LONG_AGO,
        }


def blob(kind: str, partition: int, ago: timedelta, **metadata: str) -> Any:
    name = f"ns.servicebus.windows.net/stock-movements/$default/{kind}/{partition}"
    return SimpleNamespace(name=name, metadata=metadata, last_modified=datetime.now(UTC) - ago)


async def of_hub(hub: Hub, *blobs: Any) -> str:
    async def listed(include: list[str]) -> AsyncIterator[Any]:
        if not blobs:
            raise ResourceNotFoundError
        for each in blobs:
            yield each

    async def close() -> None:
        pass

    app = an_app(event_hub=lambda name: hub)
    app.storage = lambda container: SimpleNamespace(container=SimpleNamespace(list_blobs=listed), close=close)
    [said] = await lines(event_hubs.checks(app), "hub stock-movements is read")
    return said


async def test_a_hub_that_is_read() -> None:
    """Its line tells how many partitions have an owner, and how old the last checkpoint is."""
    owners = [blob("ownership", number, JUST_NOW, ownerid="a") for number in (0, 1)]
    said = await of_hub(Hub(7, -1), *owners, blob("checkpoint", 0, LONG_AGO, sequencenumber="7"))
    assert said.endswith("$Default: 2 of 2 partitions have an owner now, and the last checkpoint is 2 h old")


async def test_an_app_at_rest_reads_nothing_and_nothing_waits() -> None:
    """It has no instances then: no owner is no fault, and neither is an app that has never run."""
    left = blob("ownership", 0, LONG_AGO, ownerid="a")
    assert "0 of 2" in await of_hub(Hub(7, -1), left, blob("checkpoint", 0, LONG_AGO, sequencenumber="7"))
    assert "no checkpoint yet" in await of_hub(Hub(-1, -1))


async def test_events_that_nobody_reads() -> None:
    """Told by partition: one has lost its owner, one never had any, one stands still."""
    given_back, behind = blob("ownership", 0, JUST_NOW, ownerid=""), blob("checkpoint", 0, LONG_AGO, sequencenumber="5")
    said = await of_hub(Hub(7, 0), given_back, behind)
    assert "nobody reads partition 0, and 2 events wait" in said
    assert "nobody reads partition 1, and 1 events wait" in said
    owned = blob("ownership", 0, JUST_NOW, ownerid="a")
    assert "partition 0 stands still, and 2 events wait" in await of_hub(Hub(7, -1), owned, behind)
    assert "partition 0 stands still, and 8 events wait" in await of_hub(Hub(7, -1), owned), "it was never read"


@pytest.mark.parametrize(
    ("answer", "said"),
    [
        ({"partitionKey": {"paths": ["/id"]}}, "ok   "),
        ({"partitionKey": {"paths": ["/id"]}, "defaultTtl": -1}, "ok   "),
        ({"partitionKey": {"paths": ["/id"]}, "defaultTtl": 60}, "BAD  "),
        ({"partitionKey": {"paths": ["/orderId"]}}, "BAD  "),
        (CosmosResourceNotFoundError(), "BAD  "),
        (CosmosHttpResponseError(status_code=403, message="No."), "?    "),
    ],
)
async def test_the_container_of_leases(answer, said) -> None:
    """Without it, or with another key, no change feed is read; with a time to live it is read anew."""

    async def read() -> Any:
        if isinstance(answer, Exception):
            raise answer
        return answer

    async def container(name: str) -> Any:
        return SimpleNamespace(read=read)

    [line] = await lines(database.checks(an_app(container=container)), "container leases")
    assert line.startswith(said)
