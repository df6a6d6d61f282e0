"""Tests the steps of docs/examples/restore.sh. tests/acceptance/test_restore.py follows a whole restore with them."""

import pytest

from tests.support.recipes import Shell
from tests.support.restore_script import restore_command

ACCOUNT = "account shop old new westeurope 2027-01-09T08:00:00Z"
COPY_ROLES = "copy-roles shop old new"
FIND_KEYS = "find-keys shop insights send-invoice processed 2027-01-09T08:00:00Z 2027-01-09T11:00:00Z"
FREE_KEYS = "free-keys 'my settings.json' send-invoice keys.txt"


@pytest.mark.parametrize("step", [ACCOUNT, COPY_ROLES, "switch shop new", FIND_KEYS, FREE_KEYS])
def test_a_failed_command_stops_its_step(tmp_path, step):
    (tmp_path / "keys.txt").write_text("a1\n")
    Shell(tmp_path).assert_each_failure_stops(restore_command(step))


@pytest.mark.parametrize("arguments", ["", "unknown", "account shop old new", "copy-roles shop old", "switch shop"])
def test_missing_arguments_change_nothing(tmp_path, arguments):
    pasted = Shell(tmp_path).paste(restore_command(arguments))
    assert (pasted.calls, pasted.exit_code) == ([], 2)


def test_the_restored_account_accepts_no_keys(tmp_path):
    [restore] = Shell(tmp_path).paste(restore_command(f"{ACCOUNT} --public-network-access Disabled")).calls
    assert restore.endswith("--disable-local-auth true --public-network-access Disabled")


@pytest.mark.parametrize("scope", ["", "/", "/dbs/shop", "/dbs/shop/colls/old orders"])
def test_a_role_keeps_its_scope_in_the_restored_account(tmp_path, scope):
    account = "/subscriptions/s/resourceGroups/g/providers/Microsoft.DocumentDB/databaseAccounts/old"
    row = f"analyst\t{account}/sqlRoleDefinitions/reader\t{account}{scope}"
    listing, assignment = Shell(tmp_path).paste(restore_command(COPY_ROLES), output=row).calls

    assert "[].[principalId, roleDefinitionId, scope]" in listing
    assert assignment.endswith(f"--scope {scope or '/'} --principal-id analyst --role-definition-id reader")


@pytest.mark.parametrize(("count", "batches"), [(0, []), (1001, [1000, 1])])
def test_keys_are_freed_in_batches(tmp_path, count, batches):
    (tmp_path / "keys.txt").write_text("".join(f"key-{number}\n" for number in range(count)))
    calls = Shell(tmp_path).paste(restore_command(FREE_KEYS)).calls

    assert [call.count(" key-") for call in calls] == batches
