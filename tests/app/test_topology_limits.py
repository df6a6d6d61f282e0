"""What no broker and no database would take is refused when the file is read, by its place in the file."""

import copy
import json
from collections.abc import Mapping
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from pydantic import ValidationError

from shared.topology import Topology

FILE = Path(__file__).parents[2] / "topology.json"
RIGHT: Mapping[str, Any] = json.loads(FILE.read_text())
ORDERS = ("queues", "orders")
TOPIC = ("topics", "order-events")
SUBSCRIPTION = (*TOPIC, "subscriptions", "payments")
HUB = ("eventHubs", "stock-movements")


class Written:
    """A file's content, where a path to it is asked for."""

    def __init__(self, content: object) -> None:
        self._bytes = content if isinstance(content, bytes) else json.dumps(content).encode()

    def read_bytes(self) -> bytes:
        return self._bytes


def read(content: object) -> Topology:
    return Topology.read(Written(content))  # type: ignore[arg-type]


def changed(place: tuple[str, ...], value: object) -> dict[str, Any]:
    """The right file with one value changed, or added."""
    content = copy.deepcopy(dict(RIGHT))
    part = content
    for step in place[:-1]:
        part = part[step]
    part[place[-1]] = value
    return content


def renamed(kind: str, name: str) -> dict[str, Any]:
    """The right file with another name for the first of its kind."""
    [first, *_] = RIGHT[kind].values()
    return changed((kind,), {name: first})


def faults_of(content: object) -> dict[str, str]:
    """What is told, by place; empty when nothing is."""
    try:
        read(content)
    except ValidationError as error:
        return {".".join(map(str, fault["loc"])): fault["msg"] for fault in error.errors()}
    return {}


DURATIONS = {
    (*ORDERS, "lockDuration"): (timedelta(seconds=5), timedelta(minutes=5)),
    (*ORDERS, "defaultMessageTimeToLive"): (timedelta(seconds=1), None),
    (*ORDERS, "duplicateDetectionHistoryTimeWindow"): (timedelta(seconds=20), timedelta(days=7)),
    (*ORDERS, "deadLetterResubmissionAllowance"): (timedelta(), None),
    (*TOPIC, "defaultMessageTimeToLive"): (timedelta(seconds=1), None),
    (*TOPIC, "duplicateDetectionHistoryTimeWindow"): (timedelta(seconds=20), timedelta(days=7)),
    (*SUBSCRIPTION, "lockDuration"): (timedelta(seconds=5), timedelta(minutes=5)),
    (*SUBSCRIPTION, "deadLetterResubmissionAllowance"): (timedelta(), None),
    (*HUB, "messageRetention"): (timedelta(hours=1), timedelta(days=7)),
    (*HUB, "parkedEventResubmissionAllowance"): (timedelta(), None),
}
NO_DURATIONS = [
    *("", "P", "PT", "60", "1 day", "00:01:00", "P1M", "P1Y", "P1W", "-PT1M", "+PT1M", "PT-1M", "PT1.5M", "P1DT"),
    *("pt1m", "PT1M ", "PT1M\n", "PT1S1M", "P1D1M", "P١D", "P999999999D", "P7D/P1D"),
]
NO_PATHS = [
    *(
        "",
        "/",
        "orderId",
        "/a,/a",
        "/a,/b,/c,/d",
        "/a:int",
        "/id/x",
        "/id:number",
        "/ttl",
        "/type",
        "/marker",
        "/_ts",
        "/_etag",
        "/order-id",
    ),
    *(
        "/1order",
        "/orderId/",
        "//orderId",
        '/"order"',
        "/orderId ",
        "/order.id",
        "/*",
        "/bestellüng",
        "/" + "x" * 101,
        None,
        ["/orderId"],
        1,
    ),
]
COUNTS = {(*ORDERS, "maxDeliveryCount"): 2000, (*SUBSCRIPTION, "maxDeliveryCount"): 2000, (*HUB, "partitionCount"): 32}


@given(st.sampled_from(list(DURATIONS)), st.integers(0, 20 * 86_400))
def test_durations_are_taken_within_the_services_limits_and_not_beyond(place: tuple[str, ...], seconds: int) -> None:
    """To the second, and told by place."""
    least, most = DURATIONS[place]
    duration = timedelta(seconds=seconds)
    right = least <= duration and (most is None or duration <= most)
    assert list(faults_of(changed(place, f"PT{seconds}S"))) == ([] if right else [".".join(place)])


@given(
    st.sampled_from(list(DURATIONS)),
    st.integers() | st.floats(allow_nan=False, allow_infinity=False) | st.none() | st.booleans(),
)
def test_a_duration_is_never_a_bare_number(place: tuple[str, ...], value: object) -> None:
    """Whether 60 is seconds or days, nobody can tell."""
    assert list(faults_of(changed(place, value))) == [".".join(place)]


@pytest.mark.parametrize("text", NO_DURATIONS)
@pytest.mark.parametrize("place", list(DURATIONS))
def test_a_duration_is_iso_8601_text_of_fixed_length(place: tuple[str, ...], text: str) -> None:
    """As Azure Resource Manager reads it; months have no length, and nothing else is understood in two ways."""
    assert list(faults_of(changed(place, text))) == [".".join(place)]


@pytest.mark.parametrize(
    ("text", "duration"),
    [
        ("P7D", timedelta(days=7)),
        ("P1DT12H", timedelta(days=1.5)),
        ("PT90M", timedelta(minutes=90)),
        ("P1DT1H1M1.5S", timedelta(days=1, hours=1, minutes=1, seconds=1.5)),
    ],
)
def test_durations_are_read_as_they_are_meant(text: str, duration: timedelta) -> None:
    """Parts add up."""
    assert (
        read(changed((*ORDERS, "defaultMessageTimeToLive"), text)).queue("orders").default_message_time_to_live
        == duration
    )


@given(st.sampled_from(list(COUNTS)), st.integers(-(10**20), 10**20) | st.integers(-5, 2005))
def test_counts_are_taken_within_the_services_limits_and_not_beyond(place: tuple[str, ...], count: int) -> None:
    """A queue that never delivers and a hub without partitions are none."""
    assert list(faults_of(changed(place, count))) == ([] if 1 <= count <= COUNTS[place] else [".".join(place)])


@pytest.mark.parametrize("value", ["10", 10.0, True, None, [10]])
@pytest.mark.parametrize("place", list(COUNTS))
def test_counts_are_whole_numbers(place: tuple[str, ...], value: object) -> None:
    """The deployment would get what stands in the file, not what was read into it."""
    assert list(faults_of(changed(place, value))) == [".".join(place)]


MARKER_CANNOT_OUTLIVE = {"defaultMessageTimeToLive": "P20000D"}


def test_what_no_marker_can_outlive_is_refused() -> None:
    """The broker would keep a message for longer than the database can keep a marker."""
    content = changed(ORDERS, RIGHT["queues"]["orders"] | MARKER_CANNOT_OUTLIVE)
    assert "retention window" in faults_of(content)["queues.orders"]
    content = changed(TOPIC, RIGHT["topics"]["order-events"] | MARKER_CANNOT_OUTLIVE)
    assert "retention window" in faults_of(content)["topics.order-events"]


@pytest.mark.parametrize("path", NO_PATHS)
def test_a_partition_is_decided_by_one_member_of_the_documents_own(path: object) -> None:
    """The store writes it at the top of each document, where the database's and the markers' members stand too."""
    assert list(faults_of(changed(("containers", "orders", "partitionKeyPath"), path))) == [
        "containers.orders.partitionKeyPath"
    ]


@pytest.mark.parametrize(
    "path", ["/orderId", "/customer_id", "/SKU", "/a1", "/_pk", "/id", "/order/id", "/a,/b:number"]
)
def test_a_member_of_its_own_is_taken(path: str) -> None:
    """The property is its name."""
    container = read(changed(("containers", "orders", "partitionKeyPath"), path)).container("orders")
    assert container.partition_property == path[1:]


@pytest.mark.parametrize(
    "path", ["unsent", "/unsent", "/unsent/*", "/*", "/a/b/c/?", '/"unsent"/?', "/[]/?", "", None, 1]
)
def test_an_index_is_of_one_value_near_the_top(path: object) -> None:
    """Everything beneath a member would be paid for with each write."""
    assert list(faults_of(changed(("containers", "orders", "indexedPaths"), [path]))) == [
        "containers.orders.indexedPaths.0"
    ]


def test_a_container_may_have_no_index() -> None:
    assert read(changed(("containers", "orders", "indexedPaths"), [])).container("orders").indexed_paths == ()
    container = {"partitionKeyPath": "/orderId"}
    assert read(changed(("containers", "orders"), container)).container("orders").indexed_paths == ()


ENTITIES = {"queues": 260, "topics": 260, "eventHubs": 256}


@pytest.mark.parametrize("kind", ENTITIES)
@pytest.mark.parametrize(
    "name", ["", " ", "-orders", "orders-", "or ders", "orders\n", "örders", ".", "orders?", "or#ders", "$Default"]
)
def test_names_of_entities_that_the_broker_refuses_are_refused(kind: str, name: str) -> None:
    """Their characters, and what they begin and end with."""
    assert len(faults_of(renamed(kind, name))) == 1


@pytest.mark.parametrize("kind", ENTITIES)
def test_names_of_entities_have_a_length(kind: str) -> None:
    """The longest is taken and no longer one."""
    assert faults_of(renamed(kind, "x" * ENTITIES[kind])) == {}
    assert len(faults_of(renamed(kind, "x" * (ENTITIES[kind] + 1)))) == 1


@pytest.mark.parametrize(("kind", "taken"), [("queues", True), ("topics", True), ("eventHubs", False)])
def test_only_queues_and_topics_lie_in_folders(kind: str, taken: bool) -> None:
    """A slash is a part of their paths."""
    assert (faults_of(renamed(kind, "shop/orders")) == {}) is taken


@pytest.mark.parametrize("kind", ENTITIES)
def test_names_that_differ_in_case_alone_are_one_entity(kind: str) -> None:
    """Of two sets of limits one would hold for both."""
    [(name, first), *_] = RIGHT[kind].items()
    assert list(faults_of(changed((kind,), {name: first, name.upper(): first}))) == [kind]


@pytest.mark.parametrize(
    "name", ["", " ", "a/b", "a\\b", "a#b", "a?b", "retail ", " retail", "a\tb", "a\x00", "x" * 256]
)
def test_names_that_the_database_refuses_are_refused(name: str) -> None:
    """Of the database, and of a container."""
    assert list(faults_of(changed(("database",), name))) == ["database"]
    assert len(faults_of(renamed("containers", name))) == 1
    assert faults_of(changed(("database",), "x" * 255)) == {}


@pytest.mark.parametrize(
    "groups",
    [["$Default", "$default"], ["a"] * 2, [f"g{n}" for n in range(21)], ["a/b"], ["x" * 51], ["$Other"], "a", None],
)
def test_consumer_groups_that_the_broker_refuses_are_refused(groups: object) -> None:
    """Their number, their names, and two that are one."""
    assert any(
        place.startswith("eventHubs.stock-movements.consumerGroups")
        for place in faults_of(changed((*HUB, "consumerGroups"), groups))
    )


def test_a_hub_that_the_app_only_publishes_to_has_no_consumer_groups() -> None:
    """Others read it, through groups of theirs."""
    assert read(changed((*HUB, "consumerGroups"), [])).event_hub("stock-movements").consumer_groups == ()


RULE = {"correlationFilter": {"label": "OrderPlaced"}}


@pytest.mark.parametrize("name", ["", "-a", "a/b", "a b", "$Other", "x" * 51])
def test_names_of_subscriptions_and_rules_that_the_broker_refuses_are_refused(name: str) -> None:
    """50 characters, and no folders."""
    payments = RIGHT["topics"]["order-events"]["subscriptions"]["payments"]
    assert len(faults_of(changed((*TOPIC, "subscriptions"), {name: payments}))) == 1
    assert len(faults_of(changed((*SUBSCRIPTION, "rules"), {"$Default": RULE, name: RULE}))) == 1


@pytest.mark.parametrize("rules", [{"placed": RULE}, {"$default": RULE}])
def test_a_subscription_replaces_the_rule_that_takes_everything(rules: object) -> None:
    """The broker makes it with the subscription, and other rules stand beside it."""
    faults = faults_of(changed((*SUBSCRIPTION, "rules"), rules))
    assert any(place.startswith("topics.order-events.subscriptions.payments.rules") for place in faults)
    assert faults_of(changed((*SUBSCRIPTION, "rules"), {"$Default": RULE, "placed": RULE})) == {}


@pytest.mark.parametrize("rule", [{}, {"sqlExpression": "1=1"}, {"correlationFilter": {}}, {"correlationFilter": "x"}])
def test_a_rule_says_what_it_takes_by_label(rule: object) -> None:
    """The deployment writes nothing else."""
    assert faults_of(changed((*SUBSCRIPTION, "rules"), {"$Default": rule}))


@pytest.mark.parametrize("name", ["orders", "Orders"])
def test_a_topic_does_not_have_the_name_of_a_queue(name: str) -> None:
    """They share the namespace, whatever the case."""
    [message] = faults_of(renamed("topics", name)).values()
    assert "A queue and a topic cannot share a name" in message


def test_the_lease_container_is_one_of_its_own() -> None:
    """Leases among documents would come back through the feed that they are for."""
    [message] = faults_of(changed(("leaseContainer",), "orders")).values()
    assert "is also a data container" in message
    assert list(faults_of(changed(("leaseContainer",), "a/b"))) == ["leaseContainer"]


def test_a_name_that_stands_twice_is_refused() -> None:
    """Of two queues of one name, readers take one or the other."""
    twice = FILE.read_text().replace('"customers": {\n      "lock', '"orders": {\n      "lock').encode()
    assert twice != FILE.read_bytes()
    with pytest.raises(ValueError, match="duplicate field 'orders'"):
        read(twice)


def test_all_faults_are_told_at_once_by_their_places() -> None:
    """One look at the log is enough to mend the file."""
    content = changed((*ORDERS, "lockDuration"), 60)
    content["queues"]["customers"] |= {"maxDeliveryCount": -5, "defaultMessageTimeToLive": "PT0S"}
    content["containers"]["stock"]["partitionKeyPath"] = "/ttl"
    content["eventHubs"]["stock-movements"]["partitionCount"] = 33
    assert set(faults_of(content)) == {
        "queues.orders.lockDuration",
        "queues.customers.maxDeliveryCount",
        "queues.customers.defaultMessageTimeToLive",
        "containers.stock.partitionKeyPath",
        "eventHubs.stock-movements.partitionCount",
    }
