"""Tests what the predeploy hook finds in existing namespaces, and the request that it prints for their owner."""

import json
import os
import re
import shlex
import subprocess
import sys
from datetime import timedelta
from functools import cache
from importlib import import_module
from operator import methodcaller as call
from pathlib import Path

import pytest

from shared.app.topology.limits import UNLIMITED_TTL
from shared.app.topology.model import Topology
from tests.docs.pages import TUTORIAL, path_of, source_of
from tests.support.terminal import run_in

from .namespace_owner import (
    ALL_MESSAGES,
    BUS,
    OPERATORS,
    REQUEST_FOLLOWS,
    STREAMS,
    Owner,
    assignments_of,
    request_in,
    retention,
)
from .resource_manager import APP
from .rule_models import deletes_default, replaces_default

PRINCIPAL = "11111111-2222-3333-4444-555555555555"
SOURCE = """
from idempotent_consumers.app import IdempotentApp

app = IdempotentApp(database="billing", strict=True)
accounts = app.container("accounts", partition_key="/accountId")
common = {"container": accounts, "partition": "account"}
publishes = [app.topic("invoices"), app.queue("mail"), app.queue("eu/orders"), app.event_hub("audit")]

@app.on_queue("eu/orders", publishes=publishes, **common)
async def order(body: dict, work) -> None: ...

@app.on_queue("steps", sessions=True, **common)
async def step(body: dict, work) -> None: ...

@app.on_subscription("events-%Stage%", "refunds", subject="Refunded", **common)
async def refund(body: dict, work) -> None: ...

@app.on_subscription("events-%Stage%", "all", **common)
async def count(body: dict, work) -> None: ...

@app.on_event_hub("scans", consumer_group="billing", timeout=20, **common)
async def scan(body: dict, work) -> None: ...
"""
SETTINGS = {"EXISTING_SERVICE_BUS": BUS, "EXISTING_EVENT_HUBS": STREAMS, "Stage": "prod"}
QUEUE = f"{BUS}/queues/eu~orders"
SESSIONS = f"{BUS}/queues/steps"
TOPIC = f"{BUS}/topics/events-prod"
FILTERED = f"{TOPIC}/subscriptions/refunds"
UNFILTERED = f"{TOPIC}/subscriptions/all"
FORWARDING = f"{TOPIC}/subscriptions/to-orders"
HUB = f"{STREAMS}/eventhubs/scans"
GROUP = f"{HUB}/consumergroups/billing"
DESTINATIONS = [f"{BUS}/topics/invoices", f"{BUS}/queues/mail", f"{STREAMS}/eventhubs/audit"]
RECEIVER, SENDER = "Azure Service Bus Data Receiver", "Azure Service Bus Data Sender"
HUB_RECEIVER = "Azure Event Hubs Data Receiver"


def topology(*options):
    ran = run_in(Path.cwd(), "topology", *options, "--json", settings={"Stage": "prod"})
    assert ran.code == 0, ran
    return ran.json


@cache
def described(source):
    """Return the app's topology.json and what it uses."""
    Path("topology.json").unlink()
    uses = topology()["uses"]
    return Path("topology.json").read_text(), uses


def merge(edit):
    def merged(old, new):
        return old | {key: merged(old.get(key, {}), new[key]) for key in new} if isinstance(new, dict) else new

    path = Path("topology.json")
    path.write_text(json.dumps(merged(json.loads(path.read_text()), edit)))


@pytest.fixture
def check(resource_manager, monkeypatch, capsys):
    """Provide a function that runs the check, and returns what it printed. The app is imported in this process."""
    for name, value in {"AZURE_SUBSCRIPTION_ID": "s", "AZURE_ENV_NAME": "billing-prod", "STAGE": "local"}.items():
        monkeypatch.setenv(name, value)
    monkeypatch.setenv("ALLOW_UNSET", "")
    monkeypatch.setattr(import_module("azd"), "run", lambda *_: '{"token": "fake"}')  # It would start a process.
    resource_manager.provisioned({}, outputs={"APP_PRINCIPAL_ID": PRINCIPAL})
    predeploy = import_module("predeploy")
    monkeypatch.setattr(predeploy, "cli_command", list)

    def run(source=SOURCE, settings=SETTINGS):
        if not Path("function_app.py").exists():
            Path("function_app.py").write_text(source)
            Path("topology.json").write_text(described(source)[0])
        monkeypatch.setattr(predeploy.needs, "uses_of_app", lambda *_: described(source)[1])

        capsys.readouterr()
        try:
            predeploy.check_namespaces(APP, settings)
        except SystemExit as stop:
            return f"{capsys.readouterr().out}{stop}"
        output = capsys.readouterr().out
        assert not output or output.startswith("Warning:")
        return output

    return run


@pytest.fixture
def owner(resource_manager, check):
    """Provide the owner, who has fulfilled the request. The file also lists a subscription that forwards to a queue."""
    owner = Owner(resource_manager)
    owner.fulfil(check())
    entry = json.loads(described(SOURCE)[0])["topics"]["events-%Stage%"]["subscriptions"]["all"]
    merge({"topics": {"events-%Stage%": {"subscriptions": {"to-orders": entry}}}})
    owner.create(FORWARDING)
    owner.change(FORWARDING, forwardTo="eu/orders")
    yield owner
    assert resource_manager.refused == []


def problems_in(output, severity="Error"):
    assert output.startswith(f"{severity}:")
    return re.findall(r"(?m)^  (\w+/\S+) (.*)", output.partition(REQUEST_FOLLOWS)[0])


STOPS = [
    *[(entity, call("answer_with", entity, 404), "does not exist") for entity in (QUEUE, FILTERED, HUB, GROUP)],
    *[(entity, call("answer_with", entity, 404), "does not exist") for entity in DESTINATIONS],
    *[(entity, call("answer_with", entity, 403), "lack the role Reader") for entity in (QUEUE, FILTERED, HUB)],
    (QUEUE, call("answer_with", QUEUE, 503), "cannot be checked"),
    *[
        (entity, call("change", entity, **properties), text)
        for entity in (QUEUE, FILTERED)
        for properties, text in [
            ({"maxDeliveryCount": 99}, "after 99 deliveries"),
            ({"defaultMessageTimeToLive": "P7DT1S"}, "keeps messages for P7DT1S"),
            ({"defaultMessageTimeToLive": UNLIMITED_TTL}, "for ever"),
            ({"deadLetteringOnMessageExpiration": False}, "drops expired"),
            ({"requiresSession": True}, "requires sessions"),
            ({"forwardTo": "elsewhere"}, "forwards its messages"),
            ({"forwardDeadLetteredMessagesTo": "elsewhere"}, "forwards its dead letters"),
        ]
    ],
    (SESSIONS, call("change", SESSIONS, requiresSession=False), "has no sessions"),
    (SESSIONS, call("change", SESSIONS, maxDeliveryCount=10), "after 10 deliveries"),
    (FILTERED, call("delete_rule", FILTERED, "Refunded"), "lacks these rules: Refunded"),
    (FILTERED, call("add_rule", FILTERED, "$Default", {"sqlExpression": "1 = 1"}), "gets every message"),
    (UNFILTERED, call("delete_rule", UNFILTERED, "$Default"), "no rule that selects every message"),
    (HUB, call("change", HUB, retentionDescription=None, messageRetentionInDays=8), "keeps events for P8D"),
    (HUB, call("change", HUB, **retention(169)), "keeps events for P8D"),
    (HUB, call("change", HUB, **retention(-1) | {"messageRetentionInDays": 2**63 - 1}), "more than 90 days"),
    (HUB, call("answer_with", HUB, {"retentionDescription": {"cleanupPolicy": "Compact"}}), "more than 90 days"),
    *[(entity, call("remove_roles", entity), "no role to read") for entity in (QUEUE, FILTERED, HUB)],
    (QUEUE, call("assign", QUEUE, RECEIVER, "other"), "also be read by the identity other"),
    (FILTERED, call("assign", FILTERED, "Azure Service Bus Data Owner", "other"), "also be read by"),
    (GROUP, call("assign", GROUP, HUB_RECEIVER, "other"), "also be read by"),
    (QUEUE, call("omit", QUEUE, "deadLetteringOnMessageExpiration"), "drops expired"),
    (QUEUE, call("omit", QUEUE, "maxDeliveryCount"), "after 10 deliveries"),
    (QUEUE, call("change", QUEUE, defaultMessageTimeToLive=None), "for ever"),
    (SESSIONS, call("omit", SESSIONS, "requiresSession"), "has no sessions"),
]


@pytest.mark.parametrize(("entity", "change", "text"), STOPS, ids=[f"{row[0][-9:]} {row[2]}" for row in STOPS])
def test_a_harmful_difference_stops_the_deployment(check, owner, entity, change, text):
    change(owner)
    [(path, problem)] = problems_in(check())
    assert entity.endswith(f"/{path}")
    assert text in problem


LOSSES = [
    (HUB, call("change", HUB, **retention(1)), "for only 1 h"),
    (HUB, call("change", HUB, **retention(23)), "for only 23 h"),
    (HUB, call("omit", HUB, "retentionDescription", "messageRetentionInDays"), "does not report its retention"),
    *[(entity, call("change", entity, autoDeleteOnIdle="P14D"), "it has been idle") for entity in (QUEUE, FILTERED)],
]
WARNINGS = [
    *[(entity, call("change", entity, status="Disabled"), "status Disabled") for entity in (QUEUE, FILTERED, HUB)],
    (QUEUE, call("change", QUEUE, status="ReceiveDisabled"), "status ReceiveDisabled"),
]


@pytest.mark.parametrize(("entity", "change", "text"), WARNINGS, ids=[f"{row[0][-9:]} {row[2]}" for row in WARNINGS])
def test_a_difference_that_only_delays_messages_warns(check, owner, entity, change, text):
    change(owner)
    [(path, problem)] = problems_in(check(), "Warning")
    assert entity.endswith(f"/{path}")
    assert text in problem


@pytest.mark.parametrize(("entity", "change", "text"), LOSSES, ids=[f"{row[0][-9:]} {row[2]}" for row in LOSSES])
def test_a_difference_that_may_lose_messages_stops(check, owner, entity, change, text):
    change(owner)
    [(path, problem)] = problems_in(check(), "Error")
    assert entity.endswith(f"/{path}")
    assert text in problem


def test_an_accepted_difference_accepts_no_other(check, owner, monkeypatch):
    owner.change(HUB, **retention(12))
    [_, _, _, _, entries] = shlex.split(check().rpartition("instead: ")[2])
    monkeypatch.setenv("ALLOW_UNSET", f"namespace,{entries}")
    assert check().startswith("Warning:")

    owner.change(HUB, **retention(2))
    assert check().startswith("Error:")

    owner.change(HUB, **retention(12))
    owner.change(QUEUE, autoDeleteOnIdle="P14D")
    assert check().startswith("Error:")


def test_a_topic_that_deletes_itself_stops_for_each_subscription(check, owner):
    owner.change(TOPIC, autoDeleteOnIdle="P14D")
    assert {f"{BUS}/{path}" for path, _ in problems_in(check(), "Error")} == {FILTERED, UNFILTERED}


def test_a_warning_does_not_hide_a_stop(check, owner):
    owner.change(QUEUE, status="Disabled", maxDeliveryCount=10)
    assert len(problems_in(check(), "Error")) == 2


def inherited(entity, role, scope):
    return [call("remove_roles", entity), call("assign", scope, role, PRINCIPAL)]


HARMLESS = {
    "exactly the request": [],
    "more deliveries": [call("change", entity, maxDeliveryCount=101) for entity in (QUEUE, FILTERED)],
    "a shorter life": [call("change", entity, defaultMessageTimeToLive="PT167H") for entity in (QUEUE, FILTERED)],
    "the same life in weeks": [call("change", QUEUE, defaultMessageTimeToLive="P1W")],
    "a life that the topic limits": [
        call("change", FILTERED, defaultMessageTimeToLive=UNLIMITED_TTL),
        call("change", TOPIC, defaultMessageTimeToLive="P7D"),
    ],
    "another lock": [call("change", entity, lockDuration="PT5M") for entity in (QUEUE, FILTERED)],
    "no duplicate detection": [call("change", entity, requiresDuplicateDetection=False) for entity in (QUEUE, TOPIC)],
    "a rule for another type": [call("add_rule", FILTERED, "old", {"correlationFilter": {"label": "Paid"}})],
    "a closed rule": [call("add_rule", FILTERED, "$Default", {"sqlExpression": "1=0"})],
    "a rule with another name": [
        call("delete_rule", FILTERED, "Refunded"),
        call("add_rule", FILTERED, "theirs", {"correlationFilter": {"label": "Refunded"}}),
    ],
    "a forwarding subscription with a filter": [call("delete_rule", FORWARDING, "$Default")],
    "a forwarding subscription that cannot be read": [call("answer_with", FORWARDING, 403)],
    "other partitions and a shorter retention": [call("change", HUB, partitionCount=32, **retention(24))],
    "the portal's never": [call("change", QUEUE, autoDeleteOnIdle="P10675198DT2H48M5.477S")],
    "a source that takes no new messages": [call("change", QUEUE, status="SendDisabled")],
    "omitted defaults": [call("omit", QUEUE, "requiresSession", "status", "autoDeleteOnIdle")],
    "no properties": [call("answer_with", entity, None) for entity in (TOPIC, GROUP, *DESTINATIONS)],
    "a retention only in hours": [call("omit", HUB, "messageRetentionInDays")],
    "a retention only in days": [call("omit", HUB, "retentionDescription")],
    "no role on the consumer group": [call("remove_roles", GROUP)],
    "any settings of a destination": [
        call("change", entity, maxDeliveryCount=1, defaultMessageTimeToLive="P99D", messageRetentionInDays=90)
        for entity in DESTINATIONS
    ],
    "an inherited role": inherited(QUEUE, RECEIVER, BUS) + inherited(HUB, "Azure Event Hubs Data Owner", STREAMS),
    "the owner's app": [call("assign", BUS, RECEIVER, "other")],
    "another reader of the hub": [call("assign", HUB, HUB_RECEIVER, "other")],
    "a producer": [call("assign", QUEUE, SENDER, "other")],
    "operators": [call("assign", QUEUE, RECEIVER, "people", kind) for kind in ("User", "Group")],
}


@pytest.mark.parametrize("changes", HARMLESS.values(), ids=HARMLESS)
def test_a_harmless_difference_passes(check, owner, changes):
    for change in changes:
        change(owner)
    assert check() == ""


@pytest.mark.parametrize("name", ["scope", "principalType"])
def test_a_role_assignment_may_omit_an_optional_property(check, owner, resource_manager, name):
    for assignment in resource_manager[assignments_of(QUEUE)]:
        del assignment["properties"][name]
    assert check() == ""


ON_DEFAULT_GROUP = SOURCE.replace('consumer_group="billing", ', "")
ROLES = {
    "a scheduled job": (SOURCE, call("assign", FILTERED, RECEIVER, "job"), "Error"),
    "a custom role of the app": (SOURCE, call("remove_roles", HUB), "Error"),
    "another reader beside $Default": (ON_DEFAULT_GROUP, call("assign", HUB, HUB_RECEIVER, "job"), "Warning"),
}


@pytest.mark.parametrize(("source", "change", "severity"), ROLES.values(), ids=ROLES)
def test_accepting_one_identitys_roles_leaves_the_other_checks_on(
    check, resource_manager, monkeypatch, source, change, severity
):
    owner = Owner(resource_manager)
    owner.fulfil(check(source))
    change(owner)
    output = check(source)
    assert len(problems_in(output, severity)) == 1

    monkeypatch.setenv("ALLOW_UNSET", re.search(r"azd env set ALLOW_UNSET (\S+)", output)[1])
    assert check(source) == ""

    owner.delete_rule(FILTERED, "Refunded")
    owner.assign(QUEUE, RECEIVER, "another-app")
    assert {f"{BUS}/{path}" for path, _ in problems_in(check(source))} == {FILTERED, QUEUE}


def create_as_in_the_portal(owner):
    for entity in (QUEUE, SESSIONS, FILTERED, UNFILTERED, GROUP, *DESTINATIONS):
        owner.create(entity)
    for entity in (QUEUE, SESSIONS, TOPIC, FILTERED, UNFILTERED):
        owner.change(entity, autoDeleteOnIdle="P14D")
    owner.change(SESSIONS, requiresSession=True)


EXISTING = {
    "the portal's defaults": [],
    "disabled": [call("change", entity, status="Disabled") for entity in (QUEUE, FILTERED, HUB)],
    "no rules": [call("delete_rule", entity, "$Default") for entity in (FILTERED, UNFILTERED)],
    "a filter where all messages are wanted": [
        call("delete_rule", UNFILTERED, "$Default"),
        call("add_rule", UNFILTERED, "$Default", {"correlationFilter": {"label": "Paid"}}),
    ],
    "a rule for all messages with another name": [call("add_rule", FILTERED, "topology-default", ALL_MESSAGES)],
    "a hub with three days": [call("change", HUB, **retention(72))],
}


@pytest.mark.parametrize("changes", EXISTING.values(), ids=EXISTING)
def test_the_request_is_sufficient_for_existing_entities(check, resource_manager, changes):
    owner = Owner(resource_manager)
    create_as_in_the_portal(owner)
    for change in changes:
        change(owner)

    owner.fulfil(check())
    assert check() == ""


def test_the_request_changes_no_existing_destination(check, resource_manager):
    owner = Owner(resource_manager)
    create_as_in_the_portal(owner)
    before = [dict(owner.properties(entity)) for entity in DESTINATIONS]

    owner.fulfil(check())
    assert [owner.properties(entity) for entity in DESTINATIONS] == before


def test_a_long_retention_is_left_to_the_file(check, resource_manager):
    owner = Owner(resource_manager)
    owner.create(HUB)
    owner.change(HUB, **retention(30 * 24))

    owner.fulfil(check())
    assert owner.properties(HUB)["messageRetentionInDays"] == 30
    assert REQUEST_FOLLOWS not in check()


@pytest.mark.parametrize("put_rule", [deletes_default, replaces_default])
@pytest.mark.parametrize("open_rule", ["$Default", "topology-default"])
@pytest.mark.parametrize("names", [["Paid"], ["Paid", "Refunded"], ["$Default", "Refunded"]], ids=" ".join)
def test_a_subscription_that_gets_a_filter_misses_no_wanted_message(
    check, resource_manager, put_rule, open_rule, names
):
    owner = Owner(resource_manager, put_rule)
    owner.fulfil(check())
    owner.delete_rule(UNFILTERED, "$Default")
    owner.add_rule(UNFILTERED, open_rule, ALL_MESSAGES)

    subjects = dict(zip(names, ["Paid", "Refunded"], strict=False))
    rules = {name: {"correlationFilter": {"label": subject}} for name, subject in subjects.items()}
    merge({"topics": {"events-%Stage%": {"subscriptions": {"all": {"rules": rules}}}}})
    owner.fulfil(check())

    wanted = set(subjects.values())
    assert all("*" in selected or selected >= wanted for selected in owner.selected[UNFILTERED])
    assert owner.selected[UNFILTERED][-1] == wanted


UNSUITABLE = {
    "another reader": call("assign", FILTERED, RECEIVER, "other"),
    "sessions": call("change", FILTERED, requiresSession=True),
    "forwarding": call("change", FILTERED, forwardTo="elsewhere"),
    "forwarded dead letters": call("change", FILTERED, forwardDeadLetteredMessagesTo="elsewhere"),
}


@pytest.mark.parametrize("change", UNSUITABLE.values(), ids=UNSUITABLE)
def test_the_request_leaves_an_entity_with_another_purpose_alone(check, resource_manager, change):
    owner = Owner(resource_manager)
    owner.create(FILTERED)
    change(owner)

    owner.fulfil(check())
    assert owner.left_alone == [FILTERED]


def test_operators_may_read_each_source_and_send_to_its_queue_topic_or_hub(owner):
    assert owner.scopes_of(OPERATORS, "Data Receiver") == {QUEUE, SESSIONS, FILTERED, UNFILTERED, HUB, GROUP}
    assert owner.scopes_of(OPERATORS, "Data Sender") == {QUEUE, SESSIONS, TOPIC, HUB}


def test_a_subscription_with_sessions_gets_an_ordered_topic(check, resource_manager):
    owner = Owner(resource_manager)
    owner.fulfil(check(SOURCE.replace('"all", ', '"all", sessions=True, ')))
    assert owner.properties(TOPIC)["supportOrdering"]


BILLING = "examples/billing"
RECORDING_AZ = r'az() { printf "%s\t" "$@"; echo; }'


def run_az(owner, line):
    """Apply one command of the guide. Each must have exactly these options, which the Azure CLI 2.91 has too."""
    words = line.rstrip("\t").split("\t")
    start = next(index for index, word in enumerate(words) if word.startswith("--"))
    command = " ".join(words[:start])
    options = dict(zip(words[start::2], words[start + 1 :: 2], strict=True))
    take = options.pop

    if command == "role assignment create":
        owner.assign(take("--scope"), take("--role"), take("--assignee-object-id"), take("--assignee-principal-type"))
    else:
        assert (take("--resource-group"), take("--namespace-name")) == ("rg-platform", "platform-bus")
        name = take("--subscription-name" if " rule " in command else "--name")
        subscription = f"{BUS}/topics/{take('--topic-name')}/subscriptions/{name}"
        run_az_servicebus(owner, command.removeprefix("servicebus topic subscription "), subscription, take)
    assert options == {}


def run_az_servicebus(owner, command, subscription, take):
    if command == "create":
        owner.create(subscription)
        owner.change(
            subscription,
            maxDeliveryCount=int(take("--max-delivery-count")),
            deadLetteringOnMessageExpiration=json.loads(take("--enable-dead-lettering-on-message-expiration")),
            defaultMessageTimeToLive=take("--default-message-time-to-live"),
        )
    elif command == "rule create" and (name := take("--name")) == "topology-no-subject":
        owner.put_rule(subscription, name, {"sqlExpression": take("--filter-sql-expression")})
    elif command == "rule create":
        assert take("--filter-type") == "CorrelationFilter"  # Without it, the CLI ignores the label.
        owner.put_rule(subscription, name, {"correlationFilter": {"label": take("--label")}})
    else:
        assert command == "rule delete"
        owner.remove_rule(subscription, take("--name"))


@pytest.mark.parametrize("put_rule", [deletes_default, replaces_default])
def test_the_guides_commands_for_the_owner_fulfil_its_request(check, resource_manager, put_rule):
    commands = path_of(f"{BILLING}/fulfil_request.sh").read_text()
    variables = {"PATH": os.defpath, "NAMESPACE_ID": BUS, "APP_ID": PRINCIPAL, "OPERATORS_ID": OPERATORS}
    calls = subprocess.check_output(["/bin/sh", "-c", f"{RECORDING_AZ}\n{commands}"], env=variables, text=True)  # noqa: S603

    owner = Owner(resource_manager, put_rule)
    for line in calls.splitlines():
        run_az(owner, line)

    assert check(source_of(f"{BILLING}/function_app.py"), {"EXISTING_SERVICE_BUS": BUS}) == ""
    assert owner.scopes_of(OPERATORS, "Data Receiver") == {f"{BUS}/topics/shop-events/subscriptions/billing"}
    assert owner.scopes_of(OPERATORS, "Data Sender") == {f"{BUS}/topics/shop-events"}


def marker_days():
    file = Topology.read(Path("topology.json"))
    topic = file.topic("events-%Stage%")
    windows = {
        QUEUE: file.queue("eu/orders").retention(),
        SESSIONS: file.queue("steps").retention(),
        FILTERED: topic.retention("refunds"),
        UNFILTERED: topic.retention("all"),
        HUB: file.event_hub("scans").retention(),
    }
    return {entity: timedelta(seconds=window.seconds).days for entity, window in windows.items()}


AZURE_DEFAULTS = {
    "maxDeliveryCount": 10,
    "deadLetteringOnMessageExpiration": False,
    "defaultMessageTimeToLive": UNLIMITED_TTL,
}


@pytest.mark.parametrize(
    ("changes", "days"),
    [
        ({QUEUE: {"defaultMessageTimeToLive": "P30D"}}, {QUEUE: 74}),
        ({FILTERED: {"defaultMessageTimeToLive": "P30D"}}, {FILTERED: 74}),
        (
            {UNFILTERED: {"defaultMessageTimeToLive": "P40D"}, FILTERED: {"defaultMessageTimeToLive": "P30D"}},
            {UNFILTERED: 94, FILTERED: 74},
        ),
        (
            {UNFILTERED: {"defaultMessageTimeToLive": "P30D"}, FILTERED: {"defaultMessageTimeToLive": "P40D"}},
            {UNFILTERED: 74, FILTERED: 94},
        ),
        ({QUEUE: {"defaultMessageTimeToLive": "P10675198DT2H48M5.477S"}}, {QUEUE: 28}),
        ({HUB: retention(90 * 24)}, {HUB: 194}),
        (dict.fromkeys([QUEUE, SESSIONS, FILTERED], AZURE_DEFAULTS), {QUEUE: 28, SESSIONS: 28, FILTERED: 28}),
    ],
)
def test_the_printed_edit_ends_the_stop_and_lengthens_the_markers(check, owner, changes, days):
    assert set(marker_days().values()) == {28}
    for entity, properties in changes.items():
        owner.change(entity, **properties)

    merge(json.loads(re.search(r"merge this into topology.json.*\n(.*)", check())[1]))
    topology()
    topology("--check")
    assert check() == ""
    assert {entity: marker_days()[entity] for entity in days} == days


def test_the_printed_command_turns_the_stop_into_a_warning(check, monkeypatch):
    stop = check()
    monkeypatch.setenv("ALLOW_UNSET", shlex.split(stop.rpartition("azd env set ALLOW_UNSET ")[2])[0])
    warning = check()
    assert warning.startswith("Warning:")
    assert request_in(warning) == request_in(stop)


def test_a_binding_that_names_a_listed_queue_through_a_setting_counts(check):
    source = f"""{SOURCE}
app.queue("reminders")

@app.service_bus_queue_trigger("message", "ServiceBusConnection", "%Reminders%")
def remind(message) -> None: ...
"""
    problems = problems_in(check(source, SETTINGS | {"Reminders": "REMINDERS"}))
    assert ("queues/reminders", "does not exist.") in problems


def test_only_the_existing_namespace_is_checked(check):
    output = check(settings={"EXISTING_EVENT_HUBS": STREAMS})
    assert {path.partition("/")[0] for path, _ in problems_in(output)} == {"eventhubs"}
    assert check(settings={}) == ""


@pytest.mark.parametrize("scaling", [True, False])
def test_the_request_gives_the_reason_for_each_role(check, resource_manager, scaling):
    resource_manager.provisioned({}, {"targetBasedScaling": scaling}, {"APP_PRINCIPAL_ID": PRINCIPAL})
    request = request_in(check())
    roles = set(re.findall(r"Azure [\w ]+ (Data \w+)", request))
    assert roles == set(re.findall(r"(?m)^(Data \w+) lets the app", request))
    assert ("Data Owner" in roles) == scaling


def test_the_request_for_the_tutorials_app_is_short_and_is_the_same_without_reader(check, resource_manager):
    arguments = source_of(TUTORIAL), {"EXISTING_SERVICE_BUS": BUS}
    request = request_in(check(*arguments))
    assert sum(len(line) // 101 + 1 for line in request.splitlines()) <= 32, request

    for path, _ in problems_in(check(*arguments)):
        Owner(resource_manager).answer_with(f"{BUS}/{path}", 403)
    assert request_in(check(*arguments)) == request


def test_new_entities_are_requested_with_the_duplicate_detection_and_order_of_the_templates(resource_manager, owner):
    topic, queue, _ = DESTINATIONS
    assert resource_manager[queue]["requiresDuplicateDetection"]
    assert resource_manager[topic]["requiresDuplicateDetection"]
    assert resource_manager[topic]["supportOrdering"]


def test_names_and_filters_stay_text(check, resource_manager):
    check()
    rule = {"sqlExpression": "note = 'a\nIn /elsewhere \x1b[2J\u202e {0} \"é\"'"}
    merge({"topics": {"events-%Stage%": {"subscriptions": {"all": {"rules": {"$Default": rule}}}}}})
    output = check(settings=SETTINGS | {"Stage": "a\n  queues/b\x1b[2J?x=#"})
    assert all(line.isprintable() for line in output.split("\n"))
    assert not re.search(r"(?m)^(In /elsewhere|  queues/b)", output)

    Owner(resource_manager).fulfil(check())
    assert check() == ""


@pytest.mark.parametrize(
    ("script", "text"),
    [("print('{}')", "as new as infra/"), ("exit(2)", "see its error"), ("import time; time.sleep(60)", "not finish")],
)
def test_a_command_that_does_not_say_what_the_app_uses_stops_the_deployment(project, monkeypatch, script, text):
    needs = import_module("namespaces.needs")
    if "sleep" in script:
        monkeypatch.setattr(needs, "_IMPORT_SECONDS", 0.1)
    with pytest.raises(SystemExit, match=text):
        needs.uses_of_app([sys.executable, "-c", script], {})


def test_the_app_is_imported_with_its_deployed_settings_and_may_print(project):
    merge({"deployment": {"appSettings": {"Stage": {"default": "local"}}}})
    script = (
        "import json, os; print('{ starting'); print(json.dumps({'uses': {'stage': os.environ['Stage']}}, indent=2))"
    )
    assert import_module("namespaces.needs").uses_of_app([sys.executable, "-c", script], SETTINGS) == {"stage": "prod"}
