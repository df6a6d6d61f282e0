"""Takes projects through the fake azd, with their real hooks and templates, in one subscription.

The library's command line and the packaging are left out here, and tested in tests/distribution.
"""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from shared.operations.project.scaffold import azd_files, write_missing

from .conftest import VERSION
from .fake_azd import SKIPPED, Azd, AzdFailed, install_azd
from .hook_runner import hooks_of
from .resource_manager import HISTORY, serving

CONTAINERS = {"orders": {"partitionKeyPath": "/customer", "indexedPaths": []}}
SETTINGS = {"MaxCents": {"variable": "MAX_CENTS", "default": "1"}}
CHANGING = ("azd up", "azd provision", "azd deploy", "azd down --purge")
NOT_CHECKED = "could not check that azd deletes only"


class Checkout:
    """A copy of a project on a machine of its own."""

    def __init__(self, machine, azure, name, database):
        self.folder = machine / "project"
        install_azd(machine / "bin", machine / "variables")
        self.azd = Azd(self, azure, machine / "variables")
        self.environment = {"PATH": f"{machine}/bin:{os.defpath}", "PYTHON": sys.executable, "PYTHONPATH": str(machine)}
        self.environment["ALERT_EMAIL"] = "none"

        topology = {"database": database, "containers": CONTAINERS, "deployment": {"appSettings": SETTINGS}}
        own = {"topology.json": json.dumps(topology), ".python-version": VERSION, "infra/hooks/prepackage.py": ""}
        write_missing(self.folder, azd_files(name) | own)
        cli = {"idempotent_consumers/cli/topology.py": "", "idempotent_consumers/cli/main.py": "def main(): pass"}
        write_missing(machine, cli)

    def run(self, *lines):
        outputs = []
        for line in lines:
            if line.startswith("azd env set "):
                subprocess.run(["/bin/sh", "-c", line], env=self.environment, check=True)  # noqa: S603
            else:
                outputs.append(self.azd.run(line))
        return "".join(outputs)

    def refusal(self, line):
        with pytest.raises(AzdFailed) as failure:
            self.run(line)
        assert "Traceback" not in str(failure.value)
        return str(failure.value)

    def edit(self, name, pattern, replacement):
        text, count = re.subn(pattern, replacement, (self.folder / name).read_text())
        assert count
        (self.folder / name).write_text(text)


def advice(output, command):
    """Return the command that a hook has printed at the end of a line."""
    (found,) = re.findall(rf"(?m){command} .*$", output)
    return found


def forget_the_tag(azure):
    """Make the environment look as the templates of 0.6.0 left it."""
    azure.app("rg-dev")["tags"].pop("azd-project-name", None)
    azure.inputs.clear()


@pytest.fixture
def azure():
    with serving() as resource_manager:
        yield resource_manager


@pytest.fixture
def checkout(azure, tmp_path):
    """Provide a function that checks a project out, and selects the environment `dev`."""

    def check_out(name, database="shop", new="azd env new dev --subscription s --location westeurope"):
        project = Checkout(Path(tempfile.mkdtemp(dir=tmp_path)), azure, name, database)
        if new:
            project.run(new)
        return project

    return check_out


@pytest.fixture
def shop(checkout):
    project = checkout("shop")
    project.run("azd up")
    return project


def test_azd_up_leaves_the_hooks_errors_and_warnings_on_the_screen(checkout):
    shop = checkout("shop", new="azd env new dev")
    shop.azd.set(ADDRESS_SPACE="10.8.0.0/22", MONTHLY_BUDGET="50")
    assert "ADDRESS_SPACE has no effect" in shop.refusal("azd up")
    shop.azd.set(ADDRESS_SPACE="")
    assert "MONTHLY_BUDGET has no effect" in shop.run("azd up")


@pytest.mark.parametrize("remedy", ["ALERT_EMAIL ops@example.org", "ALERT_EMAIL none", "TRIAL true"])
def test_provisioning_needs_a_decision_about_alerts(azure, checkout, remedy):
    shop = checkout("shop")
    del shop.environment["ALERT_EMAIL"]
    assert "would reach nobody" in shop.refusal("azd up")
    assert azure.changes == []

    shop.run(f"azd env set {remedy}", "azd provision")
    assert len(shop.azd.evaluated.of("/actionGroups")) == ("@" in remedy)


def test_outputs_of_an_environment_with_a_longer_name_change_nothing_there(azure, checkout):
    checkout("shop", new="azd env new test-20 --subscription s --location westeurope").run("azd provision")
    shop = checkout("shop", new="azd env new test-2 --subscription s --location westeurope")
    shop.run("azd env refresh")
    azure.changes.clear()

    for command in ("azd deploy", "azd provision", "azd hooks run postprovision"):
        refusal = shop.refusal(command)
        assert "belongs to the environment test-20" in refusal
    assert azure.changes == []

    shop.run(advice(refusal, "azd env set AZURE_RESOURCE_GROUP"), "azd up")
    assert azure.changes == [("provision", "rg-test-2"), ("upload", "rg-test-2")]


def test_the_log_tables_keep_their_rows_as_long_as_the_workspace(shop):
    [workspace] = shop.azd.evaluated.of("/workspaces").values()
    tables = {name.rpartition("/")[2]: table for name, table in shop.azd.evaluated.of("workspaces/tables").items()}
    assert {"AppTraces", "AppExceptions", "AppRequests", "AppDependencies"} <= tables.keys()
    assert {days for table in tables.values() for days in table.values()} == {workspace["retentionInDays"]}


def test_provisioning_with_an_address_for_alerts_says_to_verify_it(shop):
    assert "passcode" not in shop.run("azd provision")
    shop.azd.set(ALERT_EMAIL="ops@example.org")
    for command in ("azd up", "azd provision"):  # azd skips the second provisioning.
        assert re.search("ops@example.org .*passcode.*rg-dev", shop.run(command))


@pytest.mark.parametrize("command", ["azd up", "azd deploy"])
def test_an_error_of_the_packaging_stays_on_the_screen(shop, command):
    (shop.folder / "infra/hooks/prepackage.py").write_text("raise SystemExit('No wheel was found.')")
    assert "No wheel was found." in shop.refusal(command)


@pytest.mark.parametrize("command", CHANGING)
@pytest.mark.parametrize("is_tagged", [True, False])
def test_a_second_project_is_stopped_and_gets_an_environment_of_its_own(azure, shop, checkout, command, is_tagged):
    if not is_tagged:
        forget_the_tag(azure)
    billing = checkout("billing", database="shop" if is_tagged else "billing")
    azure.changes.clear()
    refusal = billing.refusal(command)
    assert f"belongs to the {'project' if is_tagged else 'database'} shop" in refusal
    assert azure.changes == []

    billing.run(advice(refusal, "azd env new"), "azd up", "azd down --purge")
    assert azure.changes == [(change, "rg-billing-dev") for change in ("provision", "upload", "delete")]
    assert azure.app("rg-dev")


@pytest.mark.parametrize("command", CHANGING)
def test_a_renamed_project_keeps_its_environment_with_the_printed_command(azure, shop, command):
    shop.edit("azure.yaml", r"(?m)^name: .*", "name: store")
    refusal = shop.refusal(command)
    shop.run(advice(refusal, "azd env set ALLOW_UNSET"), *re.findall("`(azd .*?)`", refusal), command)
    if command != "azd down --purge":
        shop.azd.set(ALLOW_UNSET="")
        shop.run("azd deploy", "azd down --purge")
    assert not azure.app("rg-dev")


def test_the_printed_commands_for_a_new_name_and_a_dropped_value_do_not_undo_each_other(azure, shop, checkout):
    shop.run("azd env set MONTHLY_BUDGET 50", "azd provision")
    renamed = checkout("store")
    for _ in ("the name", "the value"):
        renamed.run(advice(renamed.refusal("azd provision"), "azd env set ALLOW_UNSET"))
    renamed.run("azd provision")
    assert azure.app("rg-dev")["tags"]["azd-project-name"] == "store"


@pytest.mark.parametrize(
    ("text", "encoding"),
    [
        ("name: Order Service", "utf-8"),
        ("name: 'order-service'  # as in the portal", "utf-8-sig"),
        ('"name" :\n  Order Service', "utf-8"),
    ],
)
def test_a_name_is_the_same_however_azure_yaml_writes_it(azure, checkout, text, encoding):
    checkout("order-service").run("azd up")
    owner, other = checkout("order-service"), checkout("billing")
    path = owner.folder / "azure.yaml"
    path.write_text(re.sub(r"(?m)^name: .*", text, path.read_text()), encoding, newline="\r\n")
    owner.run("azd provision --no-state", "azd deploy")
    assert "belongs to the project order-service" in other.refusal("azd deploy")
    assert NOT_CHECKED not in owner.run("azd down --purge")


@pytest.mark.parametrize("command", CHANGING)
def test_the_owner_keeps_an_environment_without_the_tag(azure, shop, command):
    forget_the_tag(azure)
    assert "Warning" not in shop.run(command)
    if command in ("azd up", "azd provision"):
        assert azure.app("rg-dev")["tags"]["azd-project-name"] == "shop"


def test_a_renamed_database_keeps_an_environment_without_the_tag(azure, checkout):
    shop = checkout("shop", database="Shop data, old")
    shop.run("azd up")
    forget_the_tag(azure)
    shop.edit("topology.json", '"Shop data.*?"', '"shop"')
    for reason in ("belongs to the database", "from the database 'Shop data, old' to 'shop'"):
        refusal = shop.refusal("azd provision")
        assert reason in refusal
        shop.run(advice(refusal, "azd env set ALLOW_UNSET"))
    shop.run("azd up")
    assert azure.app("rg-dev")["tags"]["azd-project-name"] == "shop"


def test_a_renamed_database_is_stopped_without_the_history(azure, shop):
    azure[HISTORY].clear()
    shop.edit("topology.json", '"shop"', '"market"')
    assert "from the database 'shop' to 'market'" in shop.refusal("azd provision")


def test_a_move_beside_the_old_entry_is_stopped_and_so_is_its_rollback(checkout):
    """Only the key records show these moves, so the templates must pass them on to the hook."""
    shop = checkout("shop")

    def use_the_last_of(*names):
        containers = dict.fromkeys(names, CONTAINERS["orders"])
        keys = {"add": {"container": names[-1]}}
        topology = {"database": "shop", "containers": containers, "deployment": {"keys": keys}}
        (shop.folder / "topology.json").write_text(json.dumps(topology))

    use_the_last_of("orders")
    shop.run("azd provision")

    for names, move in ((["orders", "sales"], "'orders' to 'sales'"), (["orders"], "'sales' to 'orders'")):
        use_the_last_of(*names)
        refusal = shop.refusal("azd up")
        assert move in refusal
        shop.run(advice(refusal, "azd env set ALLOW_UNSET"), "azd provision")


@pytest.mark.parametrize("situation", ["a second machine", "a pipeline", "no history", "no tag", "an existing account"])
def test_the_same_names_pass_when_they_move_into_settings_and_afterwards(azure, shop, checkout, situation):
    variables = {"DATABASE": "shop", "ORDERS": "orders"}
    other = checkout("shop")
    match situation:
        case "a pipeline":
            variables |= other.azd.values
            other.run("azd env remove dev")
        case "no history":
            azure[HISTORY].clear()
        case "no tag":
            forget_the_tag(azure)
        case "an existing account":
            variables["ENDPOINT"] = "https://existing.example:443/"
    other.environment |= variables

    settings = {"Database": "DATABASE", "Orders": "ORDERS", "CosmosConnection__accountEndpoint": "ENDPOINT"}
    topology = {
        "database": "%Database%",
        "containers": {"%Orders%": CONTAINERS["orders"]},
        "deployment": {"appSettings": SETTINGS | {name: {"variable": variable} for name, variable in settings.items()}},
    }
    (other.folder / "topology.json").write_text(json.dumps(topology))
    other.run("azd provision --no-prompt")
    assert azure.settings("rg-dev")["Orders"] == "orders"
    assert SKIPPED in other.run("azd provision --no-prompt")


@pytest.mark.parametrize("next_command", ["azd up", "azd down --purge"])
@pytest.mark.parametrize("failed_resource", ["databaseAccounts", "metricAlerts"], ids=["before the app", "after it"])
def test_the_owner_goes_on_after_a_provisioning_that_failed(azure, checkout, failed_resource, next_command):
    shop = checkout("shop")
    azure.fails_at = failed_resource
    assert shop.refusal("azd up") == "deployment failed"
    if azure.app("rg-dev"):
        assert "belongs to the project shop" in checkout("billing").refusal(next_command)

    assert "Warning" not in shop.run(next_command)
    assert bool(azure.app("rg-dev")) == (next_command == "azd up")


def test_a_deleted_environment_is_free_for_any_project(shop, checkout):
    shop.run("azd down --purge")
    checkout("billing", database="billing").run("azd up")
    assert "belongs to the project billing" in shop.refusal("azd down --purge")


def test_an_operator_who_may_only_read_joins_and_is_kept_out_of_another_project(azure, shop, checkout):
    azure[f"{azure.app('rg-dev')['id']}/config/appsettings/list"] = 403
    operator = checkout("shop")
    assert "Wrote" in operator.run("azd env refresh", "azd hooks run postprovision")
    assert operator.run("azd hooks run predown") == ""
    assert "belongs to the project shop" in checkout("billing").refusal("azd down --purge")


@pytest.mark.parametrize("name", ["shop", "billing"])
def test_a_pipeline_deploys_only_to_the_environment_of_its_project(azure, shop, checkout, name):
    runner = checkout(name, new=None)
    runner.environment |= {"AZURE_ENV_NAME": "dev", "AZURE_SUBSCRIPTION_ID": "s", "AZURE_LOCATION": "westeurope"}
    runner.environment |= {"TRIAL": "true", "PRIVATE_NETWORKING": "", "ALLOW_UNSET": ""}
    azure.changes.clear()
    for command in ("azd provision --no-prompt", "azd deploy --no-prompt"):
        if name == "shop":
            runner.run(command)
        else:
            assert "belongs to the project shop" in runner.refusal(command)
    assert azure.changes == ([("provision", "rg-dev"), ("upload", "rg-dev")] if name == "shop" else [])
    assert azure.app("rg-dev")["tags"]["azd-project-name"] == "shop"


@pytest.mark.parametrize("obstacle", ["no Python", "no .python-version", "no access", "no history", "no name"])
def test_azd_down_warns_and_goes_on_if_the_check_cannot_run(azure, shop, obstacle):
    match obstacle:
        case "no Python":
            shop.environment["PYTHON"] = ""
            (shop.folder / ".python-version").write_text("3.99")
        case "no .python-version":
            (shop.folder / ".python-version").unlink()
        case "no access":
            azure[azure.app("rg-dev")["id"].rpartition("/")[0]] = 403
        case "no history":
            azure.denied.add(HISTORY)
        case "no name":
            shop.edit("azure.yaml", r"(?m)^name: .*", "name:")
    output = shop.run("azd down --purge")
    assert NOT_CHECKED in output
    assert "Traceback" not in output
    assert not azure.app("rg-dev")


def test_azd_down_without_a_subscription_deletes_nothing(azure, shop):
    shop.run("azd env new dev")
    assert "The azd environment has no subscription." in shop.refusal("azd down --purge")
    assert azure.app("rg-dev")


@pytest.mark.parametrize(
    ("name", "missing", "exit_code"),
    [("shop", None, 0), ("billing", None, 1), ("billing", "python", 0), ("billing", ".python-version", 0)],
)
def test_the_hook_for_windows_stops_azd_down_only_in_another_projects_environment(
    shop, checkout, name, missing, exit_code
):
    if not (pwsh := shutil.which("pwsh")):
        pytest.skip("Put `pwsh` on the PATH.")
    project = checkout(name)
    if missing == "python":
        project.environment["PYTHON"] = "no-such-python"
    elif missing:
        (project.folder / missing).unlink()

    script = hooks_of(project.folder / "azure.yaml")["predown"]["windows"]["run"]
    with project.azd.hooks_redirected():
        ended = run_script(pwsh, script, project)
    assert (ended.returncode, NOT_CHECKED in ended.stderr) == (exit_code, bool(missing)), ended.stderr


def run_script(pwsh, script, project):
    environment = os.environ | project.environment | project.azd.values
    command = [pwsh, "-NoProfile", "-File", script]
    return subprocess.run(command, cwd=project.folder, env=environment, capture_output=True, text=True, timeout=300)  # noqa: S603


@pytest.mark.parametrize("version", ["1.23.5", "1.24.0"])
def test_an_azd_that_would_delete_the_group_of_a_key_vault_is_refused(azure, shop, version):
    shop.azd.version = version
    assert "requires a version" in shop.refusal("azd down --purge")
    shop.azd.version = "1.24.1"
    shop.run("azd down --purge")


def test_a_colleague_without_a_subscription_cannot_reset_the_environment(azure, shop, checkout):
    shop.run("azd env set ALERT_EMAIL ops@example.org", "azd provision")
    colleague = checkout("shop", new="azd env new dev")
    del colleague.environment["ALERT_EMAIL"]
    azure.changes.clear()
    choose = advice(colleague.refusal("azd provision"), "azd env set AZURE_SUBSCRIPTION_ID")
    colleague.run(choose.replace("<id>", "s"))
    assert "ALERT_EMAIL is not set here" in colleague.refusal("azd provision")
    assert azure.changes == []


@pytest.mark.parametrize(
    ("variable", "wrong", "right", "parameter", "value"),
    [
        ("PRIVATE_NETWORKING", "yes", "True", "privateNetworking", True),
        ("LOCK_DATABASE", "true ", "1", "lockDatabase", True),
        ("TARGET_BASED_SCALING", "no", "T", "targetBasedScaling", True),
        ("TRIAL", "tRue", "TRUE", "trial", True),
        ("COSMOS_MAX_THROUGHPUT", "4,000", "4000", "cosmosMaxThroughput", 4000),
        ("MONTHLY_BUDGET", "99.50", "+099", "monthlyBudget", 99),
    ],
)
def test_a_value_that_azd_cannot_convert_stops_the_first_provisioning(
    azure, checkout, variable, wrong, right, parameter, value
):
    shop = checkout("shop")
    shop.azd.set(**{variable: wrong})
    assert f"{variable} must be" in shop.refusal("azd up")
    assert azure.changes == []

    shop.azd.set(**{variable: right})
    shop.run("azd up")
    assert azure.inputs["rg-dev"][1][parameter] == value


def test_such_a_value_only_warns_in_an_environment_that_has_the_default(shop):
    shop.azd.set(PRIVATE_NETWORKING="yes")
    output = shop.run("azd up")
    assert re.search("Warning: PRIVATE_NETWORKING must be .* has false.*Changes that need a manual step", output)
    assert not shop.azd.evaluated.of("privateEndpoints")


@pytest.mark.parametrize(("has_history", "text"), [(True, "This environment has true."), (False, "does not show")])
def test_such_a_value_does_not_reset_an_environment(azure, checkout, has_history, text):
    shop = checkout("shop")
    shop.run("azd env set PRIVATE_NETWORKING true", "azd up", "azd env set PRIVATE_NETWORKING yes")
    if not has_history:
        azure[HISTORY].clear()
    refusal = shop.refusal("azd provision")
    assert text in refusal
    assert "Changes that need a manual step" in refusal


def test_an_unchanged_provisioning_leaves_a_change_in_the_portal_and_names_the_way_to_undo_it(azure, shop):
    shop.run("azd env set MAX_CENTS 5", "azd provision")
    assert "--no-state" not in shop.run("azd provision")
    azure.settings("rg-dev")["MaxCents"] = "999"
    output = shop.run("azd provision")
    assert (SKIPPED in output, azure.settings("rg-dev")["MaxCents"]) == (True, "999")

    shop.run(re.search("MaxCents.*`(azd provision.*?)`", output)[1])
    assert azure.settings("rg-dev")["MaxCents"] == "5"


def test_a_setting_from_the_portal_is_dropped_with_the_printed_commands(azure, shop):
    azure.settings("rg-dev")["Debug"] = "1"
    output = shop.run(advice(shop.refusal("azd provision"), "azd env set ALLOW_UNSET"), "azd provision")
    shop.run(re.search("Debug.*`(azd provision.*?)`", output)[1])
    assert "Debug" not in azure.settings("rg-dev")


def test_a_deleted_app_is_restored_with_the_printed_command(azure, shop):
    del azure[azure.app("rg-dev")["id"].rpartition("/")[0]]
    shop.run(re.search("`(azd provision.*?)`", shop.refusal("azd deploy"))[1], "azd deploy")
    assert azure.app("rg-dev")
