"""Core Tools gets the local connections, and a user's own settings are neither changed nor used to reach Azure."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from local.settings_file import SettingsFileError, read_values
from local.stack.core_tools import prepared
from local.stack.isolation import isolated
from local.stack.part import Part
from tests.support.dev import TIMEOUT_SECONDS, running_dev
from tests.support.powershell import powershell
from tests.support.waiting import eventually

LOCAL = {"ServiceBusConnection": "Endpoint=sb://localhost:1", "AzureWebJobsStorage": "UseDevelopmentStorage=true"}
CLOUD = {
    "ServiceBusConnection": "Endpoint=sb://prod.invalid/;SharedAccessKey=a2V5",
    "servicebusconnection__fullyQualifiedNamespace": "prod.invalid",
    "ServiceBusConnection:clientId": "prod",
    "AzureWebJobsServiceBusConnection": "prod",
    "ConnectionStrings__ServiceBusConnection": "prod",
    "AzureWebJobsStorage__accountName": "prod",
    "Archive__blobServiceUri": "https://prod.invalid",
    "Reports": "AccountEndpoint=https://localhost.prod.invalid/;AccountKey=a2V5",
}
PROXY = "http://proxy.invalid"
LOOPBACK = "127.0.0.1,localhost"
RECORDING_FUNC = (
    '#!/bin/sh\n{ env; cat local.settings.json function_app.py; command -v python; } > "$RECORD"\necho "func $1"\n'
)


@pytest.fixture
def app(tmp_path):
    folder = tmp_path / "my app"
    folder.mkdir()
    (folder / "function_app.py").write_text("# the app\n")
    return folder


@pytest.fixture
def record(app, tmp_path, monkeypatch):
    """What a `func` on the PATH saw, for a user with cloud connections in both the settings file and the shell."""
    (app / "local.settings.json").write_text(json.dumps({"Values": CLOUD | {"Colour": "green"}}))
    (tmp_path / "func").write_text(RECORDING_FUNC)
    (tmp_path / "func").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.setenv("RECORD", str(tmp_path / "record"))
    monkeypatch.setenv("ServiceBusConnection", CLOUD["ServiceBusConnection"])
    return tmp_path / "record"


def assert_ran_locally(record, connection="sb://localhost:"):
    seen = record.read_text()
    assert "prod.invalid" not in seen
    for expected in (connection, '"Colour": "green"', "# the app", f"{Path(sys.executable).parent}/python\n"):
        assert expected in seen


@pytest.mark.parametrize("name", CLOUD)
def test_a_cloud_connection_is_left_out_in_every_spelling(name):
    harmless = {"Colour": "green", "Cache": "BlobEndpoint=http://127.0.0.1:1/a;AccountKey=a2V5"}
    assert isolated({name: CLOUD[name]} | harmless, LOCAL) == LOCAL | harmless


def test_a_generated_settings_file_exists_only_while_the_services_run(app, tmp_path):
    with prepared(app, LOCAL, tmp_path):
        assert read_values(app / "local.settings.json") == LOCAL
    assert not (app / "local.settings.json").exists()


def test_a_generated_file_that_the_user_edited_is_kept(app, tmp_path):
    with prepared(app, LOCAL, tmp_path):
        (app / "local.settings.json").write_text('{"Values": {"Colour": "green"}}')
    assert read_values(app / "local.settings.json") == {"Colour": "green"}


def test_the_printed_command_runs_func_locally_and_the_users_file_is_unchanged(app, record, tmp_path):
    before = (app / "local.settings.json").read_bytes()
    with prepared(app, LOCAL, tmp_path) as tools:
        subprocess.run(tools.shell_command(), shell=True, check=True, timeout=60)  # noqa: S602 - as a user pastes it
    assert_ran_locally(record)
    assert (app / "local.settings.json").read_bytes() == before
    assert (app / "function_app.py").exists()


def test_an_edited_setting_reaches_func_without_the_cloud_connections(app, record, tmp_path):
    with prepared(app, LOCAL, tmp_path) as tools:
        (app / "local.settings.json").write_text(json.dumps({"Values": CLOUD | {"Colour": "red"}}))
        tools.refresh()
        assert read_values(tools.folder / "local.settings.json") == LOCAL | {"Colour": "red"}


@pytest.mark.parametrize(
    ("before", "after", "is_current"),
    [(None, "{}", False), (None, None, False), ("{}", None, False), ("{}", "{ }", True)],
)
def test_the_printed_line_is_outdated_when_a_settings_file_is_created_or_deleted(
    app, tmp_path, before, after, is_current
):
    file = app / "local.settings.json"
    if before:
        file.write_text(before)
    with prepared(app, LOCAL, tmp_path) as tools:
        assert tools.is_current(LOCAL, tmp_path)
        file.unlink()
        if after:
            file.write_text(after)
        assert tools.is_current(LOCAL, tmp_path) == is_current


async def test_func_gets_no_variable_that_would_override_a_setting_of_its_file(app, record, tmp_path, monkeypatch):
    monkeypatch.setenv("AzureWebJobsStorage", "BlobEndpoint=http://127.0.0.1:1/mine")
    with prepared(app, LOCAL, tmp_path) as tools:
        part = await Part.start(tools.command(0), tmp_path)
        try:
            await eventually(lambda: "func start" in part.log.read_text())
        finally:
            await part.stop()
    variables = {line.partition("=")[0] for line in record.read_text().splitlines()}
    assert variables & LOCAL.keys() == set()


@pytest.fixture
def windows(monkeypatch):
    monkeypatch.setattr("local.platforms.HAS_SYMBOLIC_LINKS", False)
    monkeypatch.setattr("local.platforms.USES_POWERSHELL", True)
    monkeypatch.setattr("shared.operations.platforms.USES_POWERSHELL", True)


def test_the_command_for_powershell_runs_func_locally_with_this_python(app, record, tmp_path, windows):
    with prepared(app, LOCAL, tmp_path) as tools:
        shown = "${env:languageWorkers:python:defaultExecutablePath}"
        assert powershell(tmp_path, tools.shell_command(), shown) == ["func start", sys.executable]
    seen = record.read_text()
    assert "prod.invalid" not in seen
    assert all(expected in seen for expected in ("sb://localhost:", '"Colour": "green"', "# the app"))


@pytest.mark.parametrize("shell", ["sh", "powershell", "dev --func"])
@pytest.mark.parametrize(
    ("variables", "lower", "upper"),
    [
        ({"https_proxy": PROXY}, LOOPBACK, LOOPBACK),
        ({"HTTP_PROXY": PROXY, "NO_PROXY": "*.corp, it's $x"}, *[f"*.corp, it's $x,{LOOPBACK}"] * 2),
        ({"Http_Proxy": PROXY, "no_proxy": ".corp", "NO_PROXY": "127.0.0.1"}, f".corp,{LOOPBACK}", LOOPBACK),
        ({"http_proxy": PROXY, "no_proxy": "*"}, "*", None),
        ({}, None, None),
    ],
)
def test_func_bypasses_the_proxy_only_for_loopback_and_the_users_hosts(
    app, record, tmp_path, monkeypatch, request, shell, variables, lower, upper
):
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    for name, value in variables.items():
        monkeypatch.setenv(name, value)

    with prepared(app, LOCAL, tmp_path) as tools:
        if shell == "powershell":
            request.getfixturevalue("windows")
            powershell(tmp_path, tools.shell_command())
        else:
            command = ["sh", "-c", tools.shell_command()] if shell == "sh" else tools.command(0).arguments
            subprocess.run(command, cwd=tools.folder, check=True, timeout=60)  # noqa: S603

    seen = dict(re.findall(r"(?im)^(\w+_proxy)=(.*)", record.read_text()))
    expected = variables | {"no_proxy": lower, "NO_PROXY": upper}
    assert seen == {name: value for name, value in expected.items() if value}


def test_a_refresh_changes_the_link_that_func_watches_and_not_the_file_that_dev_watches(app, record, tmp_path):
    with prepared(app, LOCAL, tmp_path) as tools:
        link = tools.folder / "function_app.py"
        os.utime(link, (0, 0))
        os.utime(link, (0, 0), follow_symlinks=False)
        tools.refresh()
        assert link.lstat().st_mtime > 0
        assert link.stat().st_mtime == 0


def test_without_links_the_app_is_copied_again_but_never_its_settings(app, record, tmp_path, windows):
    for name in ("handlers/orders.py", ".git/HEAD", "env/pyvenv.cfg"):
        (app / name).parent.mkdir()
        (app / name).write_text("first")
    with prepared(app, LOCAL, tmp_path) as tools:
        (app / "handlers/orders.py").write_text("second")
        tools.refresh()
        assert sorted(os.listdir(tools.folder)) == ["function_app.py", "handlers", "local.settings.json"]
        assert not (tools.folder / "handlers").is_symlink()
        assert (tools.folder / "handlers/orders.py").read_text() == "second"
        assert read_values(tools.folder / "local.settings.json") == LOCAL | {"Colour": "green"}


def dev_func(app):
    """Run `dev --func` until it ends, as it does when `func` has ended. Return its output."""
    (app / "function_app.py").write_text("# the app\nimport azure.functions as func\napp = func.FunctionApp()\n")
    (app / "host.json").write_text('{"version": "2.0"}')
    with running_dev(app, "--func") as dev:
        assert dev.process.wait(TIMEOUT_SECONDS) == 1
    return dev.log.read_text()


def test_dev_runs_func_locally_and_shows_its_output(app, record):
    output = dev_func(app)
    assert "func start" in output.splitlines()
    assert "func ended with exit code 0" in output
    assert_ran_locally(record, "devstoreaccount1")


def test_func_runs_after_an_encrypted_settings_file_is_deleted_as_advised(app, record):
    (app / "local.settings.json").write_text('{"IsEncrypted": true, "Values": {}}')
    assert "delete it instead" in dev_func(app)

    (app / "local.settings.json").unlink()
    dev_func(app)
    assert "devstoreaccount1" in record.read_text()


def test_dev_says_how_to_install_core_tools(app, monkeypatch):
    monkeypatch.setenv("PATH", str(app))
    assert "npm install -g azure-functions-core-tools@4" in dev_func(app)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_settings_are_read_as_core_tools_reads_them(app, encoding):
    file = app / "local.settings.json"
    file.write_text('{// mine\n"Values": {"A": true, "B": 2, "C": null, "D": "é",},}', encoding=encoding)
    assert read_values(file) == {"A": "true", "B": "2", "D": "é"}


def test_escaped_emoji_and_decimals_keep_their_text(app):
    (app / "local.settings.json").write_text('{"Values": {"A": "\\ud83d\\ude00", "B": 1.10,}}')
    assert read_values(app / "local.settings.json") == {"A": "\N{GRINNING FACE}", "B": "1.10"}


def test_a_settings_file_needs_no_values(app):
    (app / "local.settings.json").write_text('{"IsEncrypted": false}')
    assert read_values(app / "local.settings.json") == {}


def test_a_syntax_error_in_the_settings_names_its_line(app):
    (app / "local.settings.json").write_text('{\n"Values" {}}')
    with pytest.raises(SettingsFileError, match=r"line 2 column 10"):
        read_values(app / "local.settings.json")
