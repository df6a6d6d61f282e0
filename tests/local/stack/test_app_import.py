"""A local run stops if the app's import makes a connection of the library remote. An ordinary .env keeps working."""

import os
import signal
import subprocess
import sys

import pytest

from local.stack import PartFailed
from local.stack.app_import import check_set_at_import
from local.stack.launcher import ROOT
from tests.support import traps
from tests.support.dev import Dev, running_dev

APP = """
import logging
import os

from dotenv import load_dotenv

from shared.app import IdempotentApp

load_dotenv({})
logging.warning("The key has %s characters.", len(os.environ["MapsKey"]))
app = IdempotentApp(database="shop")

@app.on_queue("orders", container=app.container("orders", partition_key="/order"), partition="order")
async def place(message: dict, work): ...
"""
REMOTE = "AccountEndpoint=https://shop.invalid/;AccountKey=a2V5"
LOCAL = "AccountEndpoint=http://127.0.0.1:8081/;AccountKey=a2V5"
STOPPED = "replaces local connections with ones to Azure: CosmosConnection"


def write_app(folder, arguments="", ending=""):
    (folder / "function_app.py").write_text(APP.format(arguments) + ending)
    (folder / "host.json").write_text('{"version": "2.0"}')
    (folder / ".env").write_text(f"MapsKey=made-up-key\nCosmosConnection={REMOTE}\n")


def run_stack(folder, monkeypatch, options, expected):
    """Run the command that make runs until it prints `expected`, with a script for `func`. Return its output."""
    (folder / "func").write_text("#!/bin/sh\necho func has started\nexec sleep 600\n")
    (folder / "func").chmod(0o755)
    monkeypatch.setenv("PATH", str(folder), prepend=os.pathsep)

    command = [sys.executable, "-m", "local.stack", "--free-ports", "--app", folder, "--logs", folder / "logs"]
    log = folder / "output"
    with (
        log.open("w") as output,
        subprocess.Popen([*command, *options], cwd=ROOT, stdout=output, stderr=output) as stack,  # noqa: S603
    ):
        try:
            if expected == STOPPED:
                assert stack.wait(150) == 1
            Dev(stack, log).until(expected)
        finally:
            stack.send_signal(signal.SIGINT)
    return log.read_text()


def test_dev_starts_with_an_ordinary_file_and_stops_the_app_once_it_overrides(tmp_path):
    write_app(tmp_path)
    with running_dev(tmp_path) as dev:
        assert "Azure" not in dev.until("Ready")
        write_app(tmp_path, "override=True")
        assert STOPPED in dev.until("The app is not running")

    written = [file for file in tmp_path.rglob("*") if file.is_file() and file.name != ".env"]
    assert not any(b"made-up-key" in file.read_bytes() for file in written)


@pytest.mark.parametrize(
    ("options", "arguments", "ending", "expected"),
    [
        (["--func"], "", "", "The key has 11 characters.\n(?s:.*)func has started"),
        (["--no-host"], "", "", "The key has 11 characters.\n(?s:.*)Running"),
        (["--func"], "override=True", "", STOPPED),
        ([], "override=True", "", STOPPED),
        (["--func"], "override=True", "raise KeyError", STOPPED),
    ],
    ids=["make func", "make services", "make func overrides", "make up overrides", "the import fails later"],
)
def test_a_clones_commands_check_the_import(tmp_path, monkeypatch, options, arguments, ending, expected):
    write_app(tmp_path, arguments, ending)
    run_stack(tmp_path, monkeypatch, options, expected)
    assert expected != STOPPED or not {"func.log", "host.log"} & set(os.listdir(tmp_path / "logs"))


def test_make_func_shows_each_start_up_warning_once(tmp_path, monkeypatch):
    (tmp_path / "function_app.py").write_text(traps.APP)
    (tmp_path / "host.json").write_text('{"version": "2.0"}')

    output = run_stack(tmp_path, monkeypatch, ["--func"], "func has started")
    assert traps.counts_in(output) == dict.fromkeys(traps.WARNINGS, 1)


@pytest.mark.parametrize(
    ("variables", "settings", "outcome"),
    [
        ({"Db": REMOTE}, {}, "stops"),
        ({"DB": REMOTE}, {"Db": LOCAL}, "stops"),
        ({"Db": "Endpoint=sb://shop.invalid/;Authentication=Managed Identity"}, {}, "stops"),
        ({"Db__accountEndpoint": "https://shop.invalid/"}, {}, "stops"),
        ({"Db__accountName": "shop"}, {"Db": "UseDevelopmentStorage=true"}, "warns"),
        ({"Reports": REMOTE}, {}, "warns"),
        ({"Db": LOCAL}, {}, "is quiet"),
        ({"Db": "UseDevelopmentStorage=true"}, {}, "is quiet"),
        ({"Db__clientId": "shop", "DbName": "shop"}, {}, "is quiet"),
    ],
)
def test_only_a_connection_of_the_library_stops_the_run(capsys, variables, settings, outcome):
    try:
        check_set_at_import(variables, settings, ["Db"])
    except PartFailed as failure:
        seen, text = "stops", str(failure)
    else:
        text = capsys.readouterr().out
        seen = "warns" if text else "is quiet"
    assert (seen, "shop" in text) == (outcome, False)
