"""`azd down` must delete only the selected environment, although azd also takes a deployment with a similar name.

Of a locked environment, it must delete nothing.
"""

from importlib import import_module
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from .fake_azd import NOTHING_FOUND, SKIPPED, chosen_deployment
from .resource_manager import HISTORY, SITES
from .test_environments import advice, azure, checkout  # noqa: F401

NEW_AZD = "1.31.2"
OLD_AZD = "1.31.1"
"""The last version that neither writes nor reads the tag with the project's name."""
DOWN = "azd down --purge"


def select(environment):
    return f"azd env new {environment} --subscription s --location westeurope"


def by_azd(environment, project="shop", state="Succeeded"):
    tags = {"azd-env-name": environment} | ({"azd-project-name": project} if project else {})
    return {"name": f"{environment}-1798641303", "tags": tags, "state": state}


def by_az(name, environment=None):
    return {"name": name, "tags": {}, "parameters": {"environmentName": environment} if environment else {}}


HISTORIES = {
    "no deployment": (NEW_AZD, [], None),
    "an unrelated name": (NEW_AZD, [by_azd("pr-2")], None),
    "a longer name": (NEW_AZD, [by_azd("pr-12")], "pr-12-1798641303"),
    "a name with a prefix": (NEW_AZD, [by_azd("shop-pr-1")], "shop-pr-1-1798641303"),
    "a name that the time completes": (NEW_AZD, [by_azd("pr")], "pr-1798641303"),
    "a longer name that failed": (NEW_AZD, [by_azd("pr-12", state="Failed")], "pr-12-1798641303"),
    "a longer name that is running": (NEW_AZD, [by_azd("pr-12", state="Running")], None),
    "a longer name on the last page": (NEW_AZD, [by_azd("a"), by_azd("b"), by_azd("pr-12")], "pr-12-1798641303"),
    "its own on the last page": (NEW_AZD, [by_azd("pr-12"), by_azd("a"), by_azd("pr-1")], None),
    "its own is older": (NEW_AZD, [by_azd("pr-1"), by_azd("pr-12")], None),
    "its own failed": (NEW_AZD, [by_azd("pr-1", state="Failed"), by_azd("pr-12")], None),
    "its own was canceled": (NEW_AZD, [by_azd("pr-12"), by_azd("pr-1", state="Canceled")], "pr-12-1798641303"),
    "its own from an old azd": (NEW_AZD, [by_azd("pr-1", project=None), by_azd("pr-12")], None),
    "a longer name from an old azd": (NEW_AZD, [by_azd("pr-12", project=None)], "pr-12-1798641303"),
    "its own from az": (NEW_AZD, [by_az("pr-1", "pr-1"), by_azd("pr-12")], None),
    "its own from az, without the parameter": (NEW_AZD, [by_az("pr-1"), by_azd("pr-12")], None),
    "its own from az, with a longer name": (NEW_AZD, [by_azd("pr-12"), by_az("pr-1-again", "pr-1")], None),
    "that one is older": (NEW_AZD, [by_az("pr-1-again", "pr-1"), by_azd("pr-12")], "pr-12-1798641303"),
    "a longer name from az": (NEW_AZD, [by_az("pr-12", "pr-12")], "pr-12"),
    "another environment under its name": (NEW_AZD, [by_az("pr-1", "prod")], "pr-1"),
    "its own from azd beside that one": (NEW_AZD, [by_azd("pr-1"), by_az("pr-1", "prod")], None),
    "another template": (NEW_AZD, [by_az("network-pr-100")], "network-pr-100"),
    "another project": (NEW_AZD, [by_azd("pr-12", "billing")], None),
    "another project, to an old azd": (OLD_AZD, [by_azd("pr-12", "billing")], "pr-12-1798641303"),
    "its own before a rename": (NEW_AZD, [by_azd("pr-12"), by_azd("pr-1", "store")], "pr-12-1798641303"),
    "its own before a rename, to an old azd": (OLD_AZD, [by_azd("pr-12"), by_azd("pr-1", "store")], None),
}
"""The version of azd, the history from its oldest deployment on, and the foreign one that azd takes for `pr-1`."""


@pytest.mark.parametrize(("version", "history", "foreign"), HISTORIES.values(), ids=HISTORIES)
def test_the_hook_stops_only_if_azd_would_take_another_deployment(
    resource_manager, monkeypatch, capsys, version, history, foreign
):
    Path("azure.yaml").write_text("name: shop")
    monkeypatch.setenv("AZURE_ENV_NAME", "pr-1")
    monkeypatch.setenv("AZURE_SUBSCRIPTION_ID", "s")
    monkeypatch.setenv("FAKE_AZD_VERSION", version)
    for deployment in history:
        resource_manager.record(**deployment)

    if not foreign:
        import_module("predown").main()
        assert capsys.readouterr().err == ""
        return

    with pytest.raises(SystemExit, match=r"^3$"):
        import_module("predown").main()
    assert f"the deployment {foreign}." in capsys.readouterr().err
    project = "shop" if version == NEW_AZD else None
    assert chosen_deployment(resource_manager[HISTORY], "pr-1", project)["name"] == foreign


@pytest.fixture
def unused(checkout):  # noqa: F811
    """Provide a project with the unused environment `pr-1` selected, and a provisioned `pr-12`."""
    shop = checkout("shop", new=select("pr-12"))
    shop.run("azd provision", select("pr-1"))
    return shop


def test_without_the_hook_azd_deletes_the_environment_with_the_longer_name(azure, unused):  # noqa: F811
    (unused.folder / "infra/hooks/predown.py").write_text("")
    unused.run(DOWN)
    assert not azure.app("rg-pr-12")


@pytest.mark.parametrize("before", [[], ["azd env refresh"]], ids=["new", "with the other's outputs"])
def test_an_unused_environment_is_only_removed_from_the_machine(azure, unused, before):  # noqa: F811
    unused.run(*before)
    refusal = unused.refusal(DOWN)
    assert "rg-pr-12" not in refusal

    unused.run(advice(refusal, "azd env remove"))
    assert unused.azd.values == {}
    assert azure.app("rg-pr-12")


def test_the_history_is_checked_although_the_owner_cannot_be(azure, unused):  # noqa: F811
    azure.denied.add(SITES.replace("rg-dev", "rg-pr-1"))
    assert "no finished deployment of pr-1" in unused.refusal(DOWN)


def test_the_owner_is_checked_although_the_history_cannot_be(azure, unused, checkout):  # noqa: F811
    azure.denied.add(HISTORY)
    assert "belongs to the project shop" in checkout("billing", new=select("pr-12")).refusal(DOWN)


@pytest.mark.parametrize("version", [OLD_AZD, NEW_AZD])
@pytest.mark.parametrize("has_failed", [False, True])
def test_the_owner_deletes_twice_beside_a_longer_name(azure, checkout, version, has_failed):  # noqa: F811
    shop = checkout("shop", new=select("pr-1"))
    shop.azd.version = version
    if has_failed:
        azure.fails_at = "databaseAccounts"
        shop.refusal("azd provision")
    else:
        shop.run("azd provision")
    checkout("shop", new=select("pr-12")).run("azd provision")
    azure.changes.clear()

    assert shop.run(DOWN) == ""
    if has_failed:
        assert shop.run(DOWN) == ""
    else:
        assert shop.refusal(DOWN) == "deployment not found", "azd fails, and the hook prints nothing"
    assert azure.changes == [("delete", "rg-pr-1")]


def test_another_projects_longer_name_stops_only_an_azd_that_would_delete_it(azure, unused, checkout):  # noqa: F811
    billing = checkout("billing", new=select("pr-1"))
    assert billing.run(DOWN) == NOTHING_FOUND

    billing.azd.version = OLD_AZD
    assert "no finished deployment of pr-1" in billing.refusal(DOWN)
    assert azure.app("rg-pr-12")


def test_a_refresh_copies_no_outputs_unless_one_deployment_matches(azure, checkout):  # noqa: F811
    shop = checkout("shop", new=select("pr-1"))
    shop.run("azd env refresh")

    for environment in ("pr-12", "pr-13"):
        azure.record(**by_azd(environment), outputs={"SERVICE_API_NAME": environment})
    shop.refusal("azd env refresh --no-prompt")
    assert "SERVICE_API_NAME" not in shop.azd.values


@pytest.fixture
def locked(checkout):  # noqa: F811
    shop = checkout("shop")
    shop.run("azd env set LOCK_DATABASE true", "azd provision")
    return shop


def test_a_locked_environment_loses_nothing_until_its_locks_are_removed(azure, locked):  # noqa: F811
    for command in ("azd down", DOWN):
        assert "ScopeLocked" in locked.refusal(command)
        assert azure.app("rg-dev")
        assert "rg-dev" in azure.workspaces

    azure.locks.clear()
    locked.run(DOWN)
    assert not azure.app("rg-dev")


def test_without_its_own_lock_the_workspace_is_purged_and_stays_missing(azure, locked):  # noqa: F811
    azure.locks["rg-dev"].remove(azure.workspaces["rg-dev"])
    assert "ScopeLocked" in locked.refusal(DOWN)
    assert SKIPPED in locked.run("azd provision")
    assert "rg-dev" not in azure.workspaces

    locked.run("azd provision --no-state")
    assert "rg-dev" in azure.workspaces


def test_a_deleted_database_does_not_stop_the_repetition_of_a_failed_provisioning(azure, checkout):  # noqa: F811
    shop = checkout("shop")
    shop.run("azd provision", DOWN)
    shop.edit("topology.json", '"shop"', '"market"')
    azure.fails_at = "metricAlerts"
    assert shop.refusal("azd provision") == "deployment failed"
    shop.run("azd provision")

    shop.edit("topology.json", '"market"', '"shop"')
    assert "from the database 'market' to 'shop'" in shop.refusal("azd provision")


def test_deleting_another_environment_does_not_hide_the_last_provisioning(checkout):  # noqa: F811
    shop = checkout("shop")
    shop.run("azd provision")
    checkout("shop", new=select("trial")).run("azd provision", DOWN)

    shop.edit("topology.json", '"orders"', '"sales"')
    assert "from the container 'orders' to 'sales'" in shop.refusal("azd provision")


@pytest.mark.parametrize("link", ["https://other.invalid/next?page=1", "@other.invalid/next?page=1", ".invalid/next"])
def test_a_link_to_the_next_page_cannot_lead_away_from_resource_manager(project, monkeypatch, link):
    azd = import_module("azd")
    hosts = []

    def request(path):
        hosts.append(urlsplit(azd.RESOURCE_MANAGER + path).netloc)
        return {"value": [], "nextLink": link if path == HISTORY else None}

    monkeypatch.setattr(azd, "request", request)
    azd.listing(HISTORY)
    assert hosts == ["management.azure.com"] * 2


def test_an_endless_history_counts_as_unreadable(project, monkeypatch):
    azd = import_module("azd")
    monkeypatch.setattr(azd, "request", lambda path: {"value": [], "nextLink": azd.RESOURCE_MANAGER + path})
    monkeypatch.setenv("AZURE_SUBSCRIPTION_ID", "s")
    with pytest.raises(SystemExit, match=r"Cannot compare .* more than 200 pages"):
        import_module("predown").main()
