"""Tests that loading topology.json rejects values that Azure would not accept, and reports where each one is."""

import copy
import json
from collections.abc import Mapping
from datetime import timedelta
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from pydantic import ValidationError

from shared.app.topology.model import Topology
from tests.support.topology import SHOP_TOPOLOGY

VALID: Mapping[str, Any] = json.loads(SHOP_TOPOLOGY.read_text())
ORDERS = ("queues", "orders")
TOPIC = ("topics", "order-events")
SUBSCRIPTION = (*TOPIC, "subscriptions", "payments")
HUB = ("eventHubs", "stock-movements")


class FakePath:
    """A fake `Path` whose `read_bytes` returns the given content."""

    def __init__(self, content: object) -> None:
        self._bytes = content if isinstance(content, bytes) else json.dumps(content).encode()

    def read_bytes(self) -> bytes:
        return self._bytes


def read(content: object) -> Topology:
    return Topology.read(FakePath(content))  # type: ignore[arg-type]


def changed(place: tuple[str, ...], value: object) -> dict[str, Any]:
    """Return the sample's topology with one value changed or added."""
    content = copy.deepcopy(dict(VALID))
    part = content
    for step in place[:-1]:
        part = part[step]
    part[place[-1]] = value
    return content


def renamed(kind: str, name: str) -> dict[str, Any]:
    """Return the sample's topology, with only one entry in the section `kind`: the first one, renamed to `name`."""
    [first, *_] = VALID[kind].values()
    return changed((kind,), {name: first})


def errors_of(content: object) -> dict[str, str]:
    """Return the validation errors by their path in the file. The result is empty if the content is valid."""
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
    (*HUB, "messageRetention"): (timedelta(hours=1), timedelta(days=90)),
    (*HUB, "parkedEventResubmissionAllowance"): (timedelta(), None),
}
INVALID_DURATIONS = [
    *("", "P", "PT", "60", "1 day", "00:01:00", "P1M", "P1Y", "P1W", "-PT1M", "+PT1M", "PT-1M", "PT1.5M", "P1DT"),
    *("pt1m", "PT1M ", "PT1M\n", "PT1S1M", "P1D1M", "P١D", "P999999999D", "P7D/P1D"),
]
INVALID_PATHS = [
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
COUNTS = {
    (*ORDERS, "maxDeliveryCount"): 2000,
    (*SUBSCRIPTION, "maxDeliveryCount"): 2000,
    (*HUB, "partitionCount"): 1024,
}


@given(st.sampled_from(list(DURATIONS)), st.integers(0, 20 * 86_400) | st.integers(89 * 86_400, 91 * 86_400))
def test_durations_are_accepted_only_within_azure_limits(place: tuple[str, ...], seconds: int) -> None:
    least, most = DURATIONS[place]
    duration = timedelta(seconds=seconds)
    valid = least <= duration and (most is None or duration <= most)
    assert list(errors_of(changed(place, f"PT{seconds}S"))) == ([] if valid else [".".join(place)])


@given(
    st.sampled_from(list(DURATIONS)),
    st.integers() | st.floats(allow_nan=False, allow_infinity=False) | st.none() | st.booleans(),
)
def test_a_duration_is_never_a_bare_number(place: tuple[str, ...], value: object) -> None:
    """The unit of a bare number would be ambiguous."""
    turns_detection_off = value is None and place[-1] == "duplicateDetectionHistoryTimeWindow"
    assert list(errors_of(changed(place, value))) == ([] if turns_detection_off else [".".join(place)])


@pytest.mark.parametrize("text", INVALID_DURATIONS)
@pytest.mark.parametrize("place", list(DURATIONS))
def test_a_duration_is_iso_8601_text_of_fixed_length(place: tuple[str, ...], text: str) -> None:
    """Months and years vary in length, and other notations could be read differently by Azure Resource Manager."""
    assert list(errors_of(changed(place, text))) == [".".join(place)]


@pytest.mark.parametrize(
    ("text", "duration"),
    [
        ("P7D", timedelta(days=7)),
        ("P1DT12H", timedelta(days=1.5)),
        ("PT90M", timedelta(minutes=90)),
        ("P1DT1H1M1.5S", timedelta(days=1, hours=1, minutes=1, seconds=1.5)),
    ],
)
def test_the_components_of_a_duration_are_added_up(text: str, duration: timedelta) -> None:
    assert (
        read(changed((*ORDERS, "defaultMessageTimeToLive"), text)).queue("orders").default_message_time_to_live
        == duration
    )


@given(st.sampled_from(list(COUNTS)), st.integers(-(10**20), 10**20) | st.integers(-5, 2005))
def test_counts_are_accepted_only_within_azure_limits(place: tuple[str, ...], count: int) -> None:
    assert list(errors_of(changed(place, count))) == ([] if 1 <= count <= COUNTS[place] else [".".join(place)])


@pytest.mark.parametrize("value", ["10", 10.0, True, None, [10]])
@pytest.mark.parametrize("place", list(COUNTS))
def test_counts_are_whole_numbers(place: tuple[str, ...], value: object) -> None:
    """A value such as "10" is not converted to a number, because Bicep reads the file exactly as it is written."""
    assert list(errors_of(changed(place, value))) == [".".join(place)]


def test_an_allowance_that_needs_more_than_the_maximum_marker_ttl_is_rejected() -> None:
    for place, entity in ((ORDERS, "queues.orders"), (SUBSCRIPTION, "topics.order-events")):
        assert "retention window" in errors_of(changed((*place, "deadLetterResubmissionAllowance"), "P30000D"))[entity]


@pytest.mark.parametrize("path", INVALID_PATHS)
def test_an_invalid_or_reserved_partition_key_path_is_rejected(path: object) -> None:
    """The partition key is set in every document, so it must not overwrite a field of Cosmos DB or of the library."""
    assert list(errors_of(changed(("containers", "orders", "partitionKeyPath"), path))) == [
        "containers.orders.partitionKeyPath"
    ]


@pytest.mark.parametrize(
    "path", ["/orderId", "/customer_id", "/SKU", "/a1", "/_pk", "/id", "/order/id", "/a,/b:number"]
)
def test_a_valid_partition_key_path_is_accepted(path: str) -> None:
    container = read(changed(("containers", "orders", "partitionKeyPath"), path)).container("orders")
    assert container.partition_property == path[1:]


@pytest.mark.parametrize(
    "path", ["unsent", "/unsent", "/unsent/*", "/*", "/a/b/c/?", '/"unsent"/?', "/[]/?", "", None, 1]
)
def test_an_index_path_must_name_one_scalar_at_most_two_levels_deep(path: object) -> None:
    """A wildcard would index every nested field, which adds to the cost of each write."""
    assert list(errors_of(changed(("containers", "orders", "indexedPaths"), [path]))) == [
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
def test_entity_names_with_invalid_characters_are_rejected(kind: str, name: str) -> None:
    assert len(errors_of(renamed(kind, name))) == 1


@pytest.mark.parametrize("kind", ENTITIES)
def test_entity_names_are_accepted_up_to_the_maximum_length(kind: str) -> None:
    assert errors_of(renamed(kind, "x" * ENTITIES[kind])) == {}
    assert len(errors_of(renamed(kind, "x" * (ENTITIES[kind] + 1)))) == 1


@pytest.mark.parametrize("kind", [*ENTITIES, "containers"])
def test_a_name_can_come_from_an_app_setting(kind: str) -> None:
    for name in ("%Orders%", "%Shop:Prefix%-orders", "%A%%B%"):
        assert errors_of(renamed(kind, name)) == {}
    assert len(errors_of(renamed(kind, "%Orders%?"))) == 1
    assert errors_of({"database": "%Database%", "tables": {"%T%": {"partitionKeyPath": "/key"}}}) == {}


@pytest.mark.parametrize(("kind", "accepted"), [("queues", True), ("topics", True), ("eventHubs", False)])
def test_only_queue_and_topic_names_may_contain_a_slash(kind: str, accepted: bool) -> None:
    assert (errors_of(renamed(kind, "shop/orders")) == {}) is accepted


@pytest.mark.parametrize("kind", ENTITIES)
def test_entity_names_that_differ_only_in_case_are_rejected(kind: str) -> None:
    """Azure would treat them as one entity, so one of the two configurations would be lost."""
    [(name, first), *_] = VALID[kind].items()
    assert list(errors_of(changed((kind,), {name: first, name.upper(): first}))) == [kind]


@pytest.mark.parametrize(
    "name", ["", " ", "a/b", "a\\b", "a#b", "a?b", "retail ", " retail", "a\tb", "a\x00", "x" * 256]
)
def test_invalid_database_and_container_names_are_rejected(name: str) -> None:
    assert list(errors_of(changed(("database",), name))) == ["database"]
    assert len(errors_of(renamed("containers", name))) == 1
    assert errors_of(changed(("database",), "x" * 255)) == {}


@pytest.mark.parametrize(
    "groups",
    [["$Default", "$default"], ["a"] * 2, [f"g{n}" for n in range(1001)], ["a/b"], ["x" * 51], ["$Other"], "a", None],
)
def test_invalid_duplicate_or_too_many_consumer_groups_are_rejected(groups: object) -> None:
    assert any(
        place.startswith("eventHubs.stock-movements.consumerGroups")
        for place in errors_of(changed((*HUB, "consumerGroups"), groups))
    )


def test_an_event_hub_may_have_no_consumer_groups() -> None:
    """An app that only publishes to an event hub needs no consumer group."""
    assert read(changed((*HUB, "consumerGroups"), [])).event_hub("stock-movements").consumer_groups == ()


RULE = {"correlationFilter": {"label": "OrderPlaced"}}


@pytest.mark.parametrize("name", ["", "-a", "a/b", "a b", "$Other", "x" * 51])
def test_invalid_subscription_and_rule_names_are_rejected(name: str) -> None:
    payments = VALID["topics"]["order-events"]["subscriptions"]["payments"]
    assert len(errors_of(changed((*TOPIC, "subscriptions"), {name: payments}))) == 1
    assert len(errors_of(changed((*SUBSCRIPTION, "rules"), {"$Default": RULE, name: RULE}))) == 1


@pytest.mark.parametrize(
    "rule",
    [
        {},
        {"sqlExpression": ""},
        {"sqlExpression": "x" * 1025},
        {"sqlExpression": "1=1", **RULE},
        {"action": {"sqlExpression": "SET a = 1"}},
        {"correlationFilter": {}},
        {"correlationFilter": {"properties": {}}},
        {"correlationFilter": {"subject": "x"}},
        {"correlationFilter": "x"},
    ],
)
def test_a_rule_needs_exactly_one_valid_filter(rule: object) -> None:
    assert errors_of(changed((*SUBSCRIPTION, "rules"), {"$Default": rule}))


@pytest.mark.parametrize("name", ["orders", "Orders"])
def test_a_topic_and_a_queue_cannot_share_a_name(name: str) -> None:
    """Queues and topics share one Service Bus namespace, in which names are case-insensitive."""
    [message] = errors_of(renamed("topics", name)).values()
    assert "A queue and a topic cannot share a name" in message


def test_the_lease_container_must_be_separate_and_have_a_valid_name() -> None:
    """If leases were stored in a data container, every lease update would appear in that container's change feed."""
    [message] = errors_of(changed(("leaseContainer",), "orders")).values()
    assert "cannot also be a data container" in message
    assert list(errors_of(changed(("leaseContainer",), "a/b"))) == ["leaseContainer"]


def test_a_duplicate_json_key_is_rejected() -> None:
    """JSON parsers disagree on which of the two values to use."""
    twice = SHOP_TOPOLOGY.read_text().replace('"customers": {\n      "lock', '"orders": {\n      "lock').encode()
    assert twice != SHOP_TOPOLOGY.read_bytes()
    with pytest.raises(ValueError, match="duplicate field 'orders'"):
        read(twice)


def test_one_error_lists_every_invalid_setting_by_its_path() -> None:
    content = changed((*ORDERS, "lockDuration"), 60)
    content["queues"]["customers"] |= {"maxDeliveryCount": -5, "defaultMessageTimeToLive": "PT0S"}
    content["containers"]["stock"]["partitionKeyPath"] = "/ttl"
    content["eventHubs"]["stock-movements"]["partitionCount"] = 1025
    assert set(errors_of(content)) == {
        "queues.orders.lockDuration",
        "queues.customers.maxDeliveryCount",
        "queues.customers.defaultMessageTimeToLive",
        "containers.stock.partitionKeyPath",
        "eventHubs.stock-movements.partitionCount",
    }
