"""Tests that the templates, the hooks and their advice give a subscription the messages that its handlers want."""

import json
import re
import shlex
from collections import Counter
from importlib import import_module
from pathlib import Path

import pytest

from tests.cli.conftest import cli, requirements_check  # noqa: F401
from tests.support.recipes import Shell

from .compiler import compile_bicep
from .rule_models import SUBJECTS, Subscription, deletes_default, replaces_default
from .test_hooks import set_variables
from .tree import INFRA

ALL, NONE = {"sqlExpression": "1=1"}, {"sqlExpression": "1=0"}
PLACED, PAID, SHIPPED = ({"correlationFilter": {"label": each}} for each in SUBJECTS[:3])
ACTION = {"action": {"sqlExpression": "SET seen = 1"}}
EVERYTHING = " ".join(SUBJECTS)
TOPICS = "/subscriptions/s/resourceGroups/rg-dev/providers/Microsoft.ServiceBus/namespaces/bus/topics"
RULES = f"{TOPICS}/events/subscriptions/audit/rules"
FILES = [
    ({}, EVERYTHING),
    ({"$Default": PLACED}, "Placed"),
    ({"$Default": PLACED, "Paid": PAID, "z": SHIPPED}, "Placed Paid Shipped"),
    ({"a": PLACED, "z": PAID}, "Placed Paid"),
    ({"$Default": ALL}, EVERYTHING),
    ({"$Default": NONE, "a": PAID}, "Paid"),
    ({"$Default": NONE}, ""),
    ({"Topology-Default": ALL}, EVERYTHING),
]
APP = """
from idempotent_consumers.app import IdempotentApp
from idempotent_consumers.idempotency import BodyField, SystemProperty

app = IdempotentApp(database="shop", strict=True)
orders = app.container("orders", partition_key="/order")

@app.on_subscription("events", "audit", container=orders, partition="order", {})
async def audit(event: dict, work): ...
"""


def once_each(subjects):
    return Counter(subjects.split())


@pytest.fixture(scope="module")
def template():
    return compile_bicep(INFRA / "modules/subscription.bicep")


@pytest.fixture(scope="module")
def released(tmp_path_factory, files_of):
    """The template of 0.5.0, which deploys the rule $Default under that name."""
    path = tmp_path_factory.mktemp("released") / "subscription.bicep"
    path.write_text(files_of("0cb2e3e3")["infra/modules/subscription.bicep"])
    return compile_bicep(path)


@pytest.fixture(params=[replaces_default, deletes_default])
def subscription(request):
    return Subscription(request.param)


class Project:
    """A project with one subscription, and the steps that its user takes."""

    def __init__(self, cli, azure, template, subscription, capsys):  # noqa: F811
        self._cli, self._azure, self._template, self._capsys = cli, azure, template, capsys
        self.subscription, self._provisioned = subscription, {}

    @property
    def rules(self):
        return json.loads(Path("topology.json").read_text())["topics"]["events"]["subscriptions"]["audit"].get(
            "rules", {}
        )

    def write_rules(self, rules):
        content = json.loads(Path("topology.json").read_text())
        topic = content.setdefault("topics", {}).setdefault("events", {})
        topic.setdefault("subscriptions", {}).setdefault("audit", {})["rules"] = rules
        Path("topology.json").write_text(json.dumps(content))

    def declare(self, options):
        """Change the handler's options, run `topology`, and return its warnings."""
        Path("function_app.py").write_text(APP.format(options))
        code, report = self._cli("topology")
        assert code == 0, report
        return " ".join(report["warnings"])

    def provision(self):
        """Run `azd provision` with its check, and return what was delivered after each write."""
        assert self._cli("topology", "--check")[0] == 0
        self._provisioned = json.loads(Path("topology.json").read_text())
        return self.subscription.provision(self._template, self.rules)

    def deploy(self):
        assert import_module("drift").not_provisioned(self._provisioned) == []
        assert self._cli("topology", "--check")[0] == 0

    def hook_warnings(self):
        self._azure[RULES] = self.subscription.listing()
        return hook_warnings(self._capsys)

    def follow(self, advice):
        """Write the entry that the advice shows, or else run its commands that delete rules."""
        if entry := re.search(r'"rules": \{.*?\}\}', advice):
            self.write_rules(json.loads(f"{{{entry[0]}}}")["rules"])
            return
        commands = re.findall(r"az servicebus topic subscription rule delete (.*)", advice.replace(" &&\n", "\n"))
        assert commands
        for *address, name in map(shlex.split, commands):
            assert address[1::2] == ["rg-dev", "bus", "events", "audit"]
            del self.subscription.rules[name]


def hook_warnings(capsys):
    import_module("local_settings").main()
    return capsys.readouterr().out.partition("Warning: ")[2]


@pytest.fixture
def azure(cli, resource_manager):  # noqa: F811
    set_variables(AZURE_SUBSCRIPTION_ID="s", AZURE_ENV_NAME="dev", AzureWebJobsStorage__accountName="account")
    set_variables(ServiceBusConnection__fullyQualifiedNamespace="bus.servicebus.windows.net")
    return resource_manager


@pytest.fixture
def user(cli, azure, template, subscription, capsys):  # noqa: F811
    return Project(cli, azure, template, subscription, capsys)


@pytest.mark.parametrize(("rules", "wanted"), FILES)
def test_a_new_subscription_gets_exactly_the_wanted_messages(user, template, rules, wanted):
    user.write_rules(rules)
    user.subscription.provision(template, rules)
    assert user.subscription.delivers == once_each(wanted)
    assert all(each == once_each(wanted) for each in user.subscription.provision(template, rules))
    assert user.hook_warnings() == ""


@pytest.mark.parametrize(("rules", "wanted"), FILES)
def test_an_upgrade_and_its_rollback_drop_no_message(subscription, template, released, rules, wanted):
    subscription.provision(released, rules)
    before = subscription.delivers
    assert all(before <= each <= once_each(wanted) for each in subscription.provision(template, rules))
    assert subscription.delivers == once_each(wanted)
    assert all(each == once_each(wanted) for each in subscription.provision(released, rules))


def test_an_upgrade_drops_no_message_of_a_default_rule_that_was_restored_without_resource_manager(template, released):
    rules = {"$Default": PLACED, "Paid": PAID}
    kept, subscription = Subscription(replaces_default), Subscription(deletes_default)
    kept.provision(released, rules)
    subscription.rules = kept.rules
    assert all(each == once_each("Placed Paid") for each in subscription.provision(template, rules))


def test_a_default_rule_with_an_action_delivers_twice_during_an_upgrade_and_after_a_rollback(template, released):
    subscription, rules = Subscription(replaces_default), {"$Default": PLACED | ACTION}
    subscription.provision(released, rules)
    assert [each["Placed"] for each in subscription.provision(template, rules)] == [2, 1]
    subscription.provision(released, rules)
    assert subscription.delivers == {"Placed": 2}


@pytest.mark.parametrize(
    ("before", "after", "wanted", "needs_advice"),
    [
        ({"$Default": PLACED}, {"$Default": PAID}, "Paid", False),
        ({"a": PLACED, "b": PAID}, {"a": SHIPPED, "b": PAID}, "Shipped Paid", False),
        ({"$Default": PLACED, "b": PAID}, {"b": PAID}, "Paid", False),
        ({"$Default": PLACED, "b": PAID}, {"$Default": NONE, "b": PAID}, "Paid", False),
        ({"$Default": PLACED}, {"renamed": PLACED}, "Placed", False),
        ({"a": PLACED}, {"renamed": PLACED}, "Placed", False),
        ({"a": PLACED}, {"topology-default": ALL}, EVERYTHING, False),
        ({"a": PLACED | ACTION}, {"renamed": PLACED | ACTION}, "Placed", True),
        ({"a": PLACED | ACTION}, {"topology-default": ALL}, EVERYTHING, True),
        ({"a": PLACED, "b": PAID}, {"b": PAID}, "Paid", True),
        ({"all": ALL}, {"b": PAID}, "Paid", True),
        ({"$Default": PLACED}, {}, EVERYTHING, True),
        ({"a": PLACED}, {}, EVERYTHING, True),
    ],
)
def test_an_edited_or_removed_rule_takes_effect_or_the_hook_says_how(
    user, template, before, after, wanted, needs_advice
):
    user.subscription.provision(template, before)
    kept = user.subscription.delivers & once_each(wanted)
    user.write_rules(after)
    assert all(each >= kept for each in user.subscription.provision(template, after))
    assert bool(user.hook_warnings()) == needs_advice
    if needs_advice:
        user.follow(user.hook_warnings())
        assert user.subscription.delivers >= kept
        user.subscription.provision(template, user.rules)
    assert (user.subscription.delivers, user.hook_warnings()) == (once_each(wanted), "")


def test_a_file_without_rules_leaves_a_filter_that_was_set_by_hand(subscription, template):
    subscription.rules = {"ours": {"filterType": "CorrelationFilter"} | PAID}
    assert subscription.provision(template, {}) == []


def test_a_new_subscription_with_sessions_is_provisioned_with_the_rule_for_no_subject(user):
    assert user.declare('subject="Placed", sessions=True') == ""

    user.provision()
    user.deploy()

    assert "topology-no-subject" in user.subscription.rules
    assert user.hook_warnings() == ""


@pytest.mark.parametrize("templates", ["template", "released"])
def test_the_rules_that_topology_generates_deliver_the_subjects(user, request, templates):
    assert user.declare('subject=["Placed", "Paid"]') == ""
    user.subscription.provision(request.getfixturevalue(templates), user.rules)
    assert user.subscription.delivers == once_each("Placed Paid")


@pytest.mark.parametrize(
    "widened",
    [
        "",
        'subject="Placed", subject_from=SystemProperty("subject"), ignore=["*"]',
        'subject="order.placed", subject_from=BodyField("type"), ignore=["*"]',
    ],
)
def test_the_advice_widens_a_subscription_and_subjects_narrow_it_again_without_a_gap(user, widened):
    user.declare('subject="Placed"')
    user.provision()
    generated, advice = user.rules, user.declare(widened)
    assert (user.rules, user.declare(widened)) == (generated, advice)

    user.deploy()
    user.follow(advice)
    assert all(each["Placed"] == 1 for each in user.provision())
    user.deploy()
    assert (user.subscription.delivers, user.declare(widened), user.hook_warnings()) == (once_each(EVERYTHING), "", "")

    assert user.declare('subject=["Placed", "Paid", "Shipped"]') == ""
    assert all(each >= once_each("Placed Paid Shipped") for each in user.provision())
    user.deploy()
    assert (user.subscription.delivers, user.hook_warnings()) == (once_each("Placed Paid Shipped"), "")


@pytest.mark.parametrize("before", [{}, {"topology-default": ALL}, {"c": SHIPPED}])
@pytest.mark.parametrize("after", [{"a": PLACED}, {"a": PLACED, "b": PAID}, {"$Default": PLACED, "b": PAID}])
def test_provisioning_stops_until_new_rules_leave_no_gap(azure, subscription, template, before, after):
    subscription.provision(template, before)
    kept = subscription.delivers & once_each("Placed Paid" if "b" in after else "Placed")
    Path("topology.json").write_text(json.dumps({"topics": {"events": {"subscriptions": {"audit": {"rules": after}}}}}))
    azure.provisioned({}, outputs={"SERVICE_BUS_ID": TOPICS.removesuffix("/topics")})
    check = import_module("preprovision").check_nothing_is_dropped

    azure[RULES] = subscription.listing()
    try:
        check()
    except SystemExit as stop:
        assert len(kept) == 2
        [name] = re.findall(
            r"rule create .* --subscription-name audit --name (\S+) --filter-sql-expression 1=1", str(stop)
        )
        subscription.rules[name] = {"filterType": "SqlFilter", "sqlFilter": ALL}
        azure[RULES] = subscription.listing()
        check()

    assert all(each >= kept for each in subscription.provision(template, after))


def test_topology_warns_if_the_rules_leave_the_code_and_the_file_together(user):
    user.declare('subject="Placed"')
    user.provision()
    user.write_rules({})
    user.follow(user.declare(""))
    user.provision()
    assert user.subscription.delivers == once_each(EVERYTHING)


def test_label_rules_beside_another_source_of_types_are_the_users_own(user):
    user.write_rules({"ours": PLACED})
    assert user.declare('subject="order.placed", subject_from=BodyField("type")') == ""


def test_two_entries_for_the_reserved_name_are_refused_before_provisioning(user, cli):  # noqa: F811
    user.declare("")
    user.write_rules({"$Default": PLACED, "topology-default": ALL})
    assert "Remove or rename $Default" in cli("topology", "--check")[1]["error"]


def test_the_hook_reports_a_rule_that_resource_manager_has_dropped(user, released):
    user.subscription = Subscription(deletes_default)
    user.write_rules({"$Default": PLACED, "b": PAID})
    user.subscription.provision(released, user.rules)
    warning = user.hook_warnings()
    assert 'lacks these rules of topology.json: ["$Default"]' in warning
    assert "delete" not in warning


def test_the_hook_quotes_the_name_of_a_rule(user):
    user.write_rules({"b": PAID})
    user.subscription.rules["b"] = {"filterType": "CorrelationFilter"} | PAID
    assert user.hook_warnings().endswith(" --name '$Default'\n")


def test_the_hooks_commands_stop_at_the_first_failure(user, tmp_path):
    user.write_rules({"b": PAID})
    user.subscription.rules |= {"a": PLACED, "b": PAID}
    commands = user.hook_warnings().partition("delete them:")[2]

    shell = Shell(tmp_path / "shell")
    assert [call.split()[-1] for call in shell.paste(commands).calls] == ["$Default", "a"]
    shell.assert_each_failure_stops(commands)


def test_a_failed_read_is_a_warning_and_the_other_subscriptions_are_checked(azure, capsys):
    Path("topology.json").write_text(json.dumps({"topics": {"events": {"subscriptions": {"audit": {}, "mail": {}}}}}))
    azure |= {RULES: 403, RULES.replace("audit", "mail"): []}
    first, second = hook_warnings(capsys).splitlines()
    assert first.startswith("Could not read the rules of subscription events/audit (HTTP Error 403")
    assert "events/mail does not get every message" in second
    assert Path(".azure/dev/settings.json").exists()


def test_the_hook_finds_a_subscription_by_its_deployed_name(azure, capsys):
    content = {"topics": {"eu/%Stage%": {"subscriptions": {"%Stage%": {}}}}}
    Path("topology.json").write_text(json.dumps(content | {"deployment": {"appSettings": {"Stage": {"default": "x"}}}}))
    azure.provisioned({"Stage": "prod"})
    azure[f"{TOPICS}/eu~prod/subscriptions/prod/rules"] = Subscription(replaces_default).listing()
    assert hook_warnings(capsys) == ""
