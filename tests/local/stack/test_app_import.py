"""A local run stops if the app's import makes a connection of the library remote. An ordinary .env keeps working."""

import psutil
import pytest

from local.stack import PartFailed
from local.stack.app_import import check_set_at_import
from tests.support import traps
from tests.support.dev import TIMEOUT_SECONDS, running_dev
from tests.support.func import STARTED, install_func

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


def write_app(folder, arguments=""):
    (folder / "function_app.py").write_text(APP.format(arguments))
    (folder / "host.json").write_text('{"version": "2.0"}')
    (folder / ".env").write_text(f"MapsKey=made-up-key\nCosmosConnection={REMOTE}\n")


@pytest.fixture
def func(tmp_path, monkeypatch):
    install_func(tmp_path, monkeypatch)


def func_pid(dev):
    """Wait for the next start of `func`."""
    return int(dev.until(STARTED).split()[-1].rstrip("."))


def test_dev_starts_with_an_ordinary_file_and_stops_the_app_once_it_overrides(tmp_path):
    write_app(tmp_path)
    with running_dev(tmp_path) as dev:
        assert "Azure" not in dev.until("Ready")
        write_app(tmp_path, "override=True")
        assert STOPPED in dev.until("The app is not running")

    written = [file for file in tmp_path.rglob("*") if file.is_file() and file.name != ".env"]
    assert not any(b"made-up-key" in file.read_bytes() for file in written)


def test_func_does_not_start_if_the_import_overrides(tmp_path, func):
    write_app(tmp_path, "override=True")
    with running_dev(tmp_path, "--func") as dev:
        assert dev.process.wait(TIMEOUT_SECONDS) == 1
    assert STOPPED in dev.log.read_text()
    assert not (tmp_path / ".idempotent-consumers/func.log").exists()


def test_func_outlives_neither_a_changed_setting_nor_a_failed_check(tmp_path, func):
    write_app(tmp_path)
    (tmp_path / "local.settings.json").write_text('{"Values": {"Colour": "green"}}')
    with running_dev(tmp_path, "--func") as dev:
        first = func_pid(dev)

        (tmp_path / "local.settings.json").write_text('{"Values": {"Colour": "red"}}')
        second = func_pid(dev)
        assert not psutil.pid_exists(first)

        write_app(tmp_path, "override=True")
        assert STOPPED in dev.until("The app is not running")
        assert not psutil.pid_exists(second)

        write_app(tmp_path)
        third = func_pid(dev)
    assert dev.process.returncode == 0
    assert not psutil.pid_exists(third)


def test_dev_shows_each_start_up_warning_of_func_once(tmp_path, func):
    (tmp_path / "function_app.py").write_text(traps.APP)
    (tmp_path / "host.json").write_text('{"version": "2.0"}')

    with running_dev(tmp_path, "--func") as dev:
        output = dev.until("func has started")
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
