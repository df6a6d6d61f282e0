"""`topology` keeps the settings of a renamed queue, topic, subscription or hub, or names each one that changes."""

import json
from contextlib import contextmanager
from pathlib import Path

import pytest

from shared.app import Topology
from shared.app.topology.rules import NO_SUBJECT
from tests.support.terminal import run_in

FILE = Path("topology.json")
WINDOW = "duplicateDetectionHistoryTimeWindow"
OWN_RULES = {"rules": {"own": {"sqlExpression": "region = 'north'"}}}
QUEUE = {WINDOW: None, "defaultMessageTimeToLive": "P30D", "deadLetterResubmissionAllowance": "P90D"}
SUBSCRIPTION = {"maxDeliveryCount": 20, **OWN_RULES}
HUB = {"partitionCount": 16, "messageRetention": "P3D"}


def write_app(decorator):
    Path("function_app.py").write_text(
        "from idempotent_consumers.app import IdempotentApp\n"
        'app = IdempotentApp(database="lockers")\n'
        f'@app.{decorator}, container=app.container("doors", partition_key="/door"), partition="door")\n'
        "async def deposit(message: dict, work): ...\n"
    )


@pytest.fixture
def declare(cli):
    """Write an app with one consumer, run `topology`, and return its warnings. One run must be enough."""

    def declare(decorator):
        write_app(decorator)
        code, result = cli("topology")
        assert (code, cli("topology", "--check")[0]) == (0, 0), result
        return " ".join(result["warnings"])

    return declare


def entry(path, content=None):
    content = content or json.loads(FILE.read_text())
    for key in path.split("."):
        content = content[key]
    return content


@contextmanager
def editing(path):
    content = json.loads(FILE.read_text())
    yield entry(path, content)
    FILE.write_text(json.dumps(content))


@pytest.mark.parametrize(
    ("before", "after", "old", "new", "settings"),
    [
        ('on_queue("a"', 'on_queue("b", renamed_from="a"', "queues.a", "queues.b", QUEUE),
        (
            'on_queue("a", sessions=True',
            'on_queue("b", renamed_from="a", sessions=True',
            "queues.a",
            "queues.b",
            QUEUE | {"requiresSession": True},
        ),
        (
            'on_subscription("a", "s"',
            'on_subscription("b", "s", renamed_from="a"',
            "topics.a",
            "topics.b",
            {WINDOW: None},
        ),
        (
            'on_subscription("a", "s"',
            'on_subscription("b", "s", renamed_from="a"',
            "topics.a.subscriptions.s",
            "topics.b.subscriptions.s",
            SUBSCRIPTION,
        ),
        (
            'on_subscription("a", "s"',
            'on_subscription("a", "t", name="a/s"',
            "topics.a.subscriptions.s",
            "topics.a.subscriptions.t",
            SUBSCRIPTION,
        ),
        (
            'on_subscription("a", "s", name="own"',
            'on_subscription("a", "t", name="own"',
            "topics.a.subscriptions.s",
            "topics.a.subscriptions.t",
            SUBSCRIPTION,
        ),
        ('on_event_hub("a"', 'on_event_hub("b", renamed_from="a"', "eventHubs.a", "eventHubs.b", HUB),
    ],
    ids=["queue", "sessions", "topic", "subscription of a topic", "subscription", "named consumer", "hub"],
)
def test_a_rename_keeps_the_settings(declare, before, after, old, new, settings):
    declare(before)
    with editing(old) as written:
        written |= settings
    assert declare(after) == ""
    in_effect = Topology.read(FILE).to_json()
    assert entry(new, in_effect) == entry(old, in_effect)
    assert entry(new).items() >= settings.items()


@pytest.mark.parametrize("is_first_deleted", [False, True])
def test_a_second_rename_keeps_what_the_first_has_changed(declare, is_first_deleted):
    declare('on_queue("a"')
    declare('on_queue("b", renamed_from="a"')
    with editing("queues") as queues:
        queues["b"] |= QUEUE
        if is_first_deleted:
            del queues["a"]
    declare('on_queue("c", renamed_from="a"')
    assert entry("queues.c").items() >= QUEUE.items()


def test_dev_creates_a_renamed_queue_as_topology_will_describe_it(declare):
    declare('on_queue("a", sessions=True')
    with editing("queues.a") as written:
        written |= QUEUE
    renamed = 'on_queue("b", renamed_from="a", sessions=True'
    write_app(renamed)
    plan = run_in(Path.cwd(), "ic", module="shared.cli.dev_plan").json

    declare(renamed)
    assert plan["topology"]["queues"] == Topology.read(FILE).to_json()["queues"]


def test_an_entry_that_has_nothing_to_copy_is_named_once(declare):
    declare('on_event_hub("b", renamed_from="a"')
    assert "eventHubs.c has the default settings" in declare('on_event_hub("c", renamed_from="a"')
    assert declare('on_event_hub("c", renamed_from="a"') == ""


def test_a_setting_that_differs_is_named_and_stays(declare):
    declare('on_queue("a", identity="parcel"')
    with editing("queues.a") as written:
        written[WINDOW] = "PT10M"
    renamed = 'on_queue("b", renamed_from="a", identity="parcel"'
    assert "queue b has duplicate detection" in declare(renamed)

    with editing("queues.b") as written:
        written |= {WINDOW: None, "lockDuration": "PT60S"}
    warnings = declare(renamed)
    assert f'{WINDOW} is null instead of "PT10M"' in warnings
    assert "lockDuration" not in warnings
    assert entry("queues.b")[WINDOW] is None


def test_the_code_decides_on_sessions_and_on_the_rules_for_subjects(declare):
    declare('on_subscription("a", "s", sessions=True, subject="A"')
    warnings = declare('on_subscription("b", "s", renamed_from="a"')
    assert not {"requiresSession", "rules"} & entry("topics.b.subscriptions.s").keys()
    assert ("requiresSession is false instead of true" in warnings, "rules is {}" in warnings) == (True, True)

    with editing("topics.b.subscriptions.s") as written:
        written |= OWN_RULES
    assert "north" in declare('on_subscription("c", "s", renamed_from="a", sessions=True, subject="B"')
    new = entry("topics.c.subscriptions.s")
    assert new["requiresSession"]
    assert list(new["rules"].values()) == [{"correlationFilter": {"label": "B"}}, NO_SUBJECT]


def test_other_readers_are_named_and_not_copied(declare):
    declare('on_subscription("a", "s"')
    with editing("topics.a.subscriptions") as subscriptions:
        subscriptions["other"] = {}
    assert "subscriptions lacks other" in declare('on_subscription("b", "s", renamed_from="a"')
    assert list(entry("topics.b.subscriptions")) == ["s"]
