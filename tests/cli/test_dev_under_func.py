"""`dev` and the other commands under an imitation of Core Tools."""

import json
import re
import socket
import subprocess
import urllib.request
from contextlib import AsyncExitStack, aclosing

import psutil
import pytest
from aiohttp.test_utils import unused_port

from local.dev.func import Func
from local.dev.plan import Options
from local.stack import PartFailed
from local.stack.launcher import Launcher
from tests.support.dev import TIMEOUT_SECONDS, Dev, run, running_dev
from tests.support.func import LAST_LINE, STARTED, WATCHING, WORKER, install_func
from tests.support.terminal import run_in
from tests.support.waiting import wait_until

APP = """
import os
import time
from pathlib import Path

import azure.functions as func

from shared.app import IdempotentApp

VERSION = "{version}"
FOLDER = Path(__file__).resolve().parent
TOPOLOGY = FOLDER / "topology.json"
LOADED_TOPOLOGY = TOPOLOGY.read_text() if TOPOLOGY.exists() else ""

while "{worker}" in os.environ and (FOLDER / "hold").exists():
    (FOLDER / "importing").touch()
    time.sleep(0.05)

app = IdempotentApp(database="shop")
app.health()

@app.on_queue("orders", container=app.container("orders", partition_key="/order"), partition="order")
async def place(message: dict, work):
    work.upsert({{"id": "placed"}})

@app.route("loaded/{{name}}")
def loaded(req: func.HttpRequest) -> func.HttpResponse:
    values = {{"version": VERSION, "topology": LOADED_TOPOLOGY, "colour": os.environ.get("Colour", "")}}
    return func.HttpResponse(values[req.route_params["name"]])

@app.timer_trigger("timer", "0 0 0 1 1 *")
def yearly(timer: func.TimerRequest) -> None:
    (FOLDER / "fired").touch()
"""


def save(app, version):
    (app / "function_app.py").write_text(APP.format(version=version, worker=WORKER))


def create_app(parent, monkeypatch):
    install_func(parent, monkeypatch)
    app = parent / "app"
    app.mkdir()
    save(app, "first")
    (app / "host.json").write_text('{"version": "2.0"}')
    return app


def get(url):
    with urllib.request.urlopen(url, timeout=TIMEOUT_SECONDS) as response:  # noqa: S310 - a local address
        return response.read().decode()


def address_of_func(dev):
    """Ask the system for the port of the latest `func`, so that nothing here depends on what `dev` publishes."""
    wait_until(lambda: re.search(STARTED, dev.log.read_text()))
    process = psutil.Process(int(re.findall(STARTED, dev.log.read_text())[-1]))
    return f"http://127.0.0.1:{process.cmdline()[-1]}"


def loaded(dev, name):
    return get(f"{address_of_func(dev)}/api/loaded/{name}")


@pytest.fixture
def app(tmp_path, monkeypatch):
    return create_app(tmp_path, monkeypatch)


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    """An app's folder, and the `dev --func` that runs it. Each test leaves it ready."""
    with pytest.MonkeyPatch.context() as monkeypatch:
        app = create_app(tmp_path_factory.mktemp("func"), monkeypatch)
        run(app, "topology")
        with running_dev(app, "--func") as dev:
            dev.until("Ready")
            assert loaded(dev, "version") == "first"
            yield app, dev


def test_func_does_not_reload_the_app_beside_dev(running):
    _, dev = running
    wait_until(lambda: LAST_LINE in dev.log.read_text())
    assert WATCHING not in dev.log.read_text()


def test_status_knows_whether_the_app_responds(running):
    app, _ = running
    assert run(app, "status")["unknown"] == []


def test_doctor_asks_the_health_route_of_func(running):
    app, dev = running
    assert f"{address_of_func(dev)}/api/health responded with 200" in run_in(app, "doctor", "--json").out


def test_the_command_that_send_prints_for_a_timer_fires_it(running):
    app, dev = running
    advice, _, command = run_in(app, "send", "yearly", "--json").json["error"].partition(": ")
    assert "--no-host" not in advice
    assert f"{address_of_func(dev)}/" in command

    subprocess.run(command, shell=True, check=True, timeout=TIMEOUT_SECONDS)  # noqa: S602 - as a user pastes it
    wait_until((app / "fired").exists)


def test_send_blames_no_option_for_the_writes_that_it_cannot_show(running):
    app, _ = running
    [note] = run(app, "send", "orders", "--id", "1", body={"order": "o1"})["notes"]
    assert "under Core Tools" in note


def test_ready_means_that_a_save_during_the_workers_import_runs(running):
    app, dev = running
    address = address_of_func(dev)

    (app / "hold").touch()
    save(app, "second")
    wait_until((app / "importing").exists, TIMEOUT_SECONDS)
    save(app, "third")
    (app / "hold").unlink()

    dev.until("Ready")
    assert loaded(dev, "version") == "third"
    assert address_of_func(dev) == address


def test_ready_means_that_a_saved_topology_is_loaded(running):
    app, dev = running
    file = app / "topology.json"
    file.write_text(file.read_text() + "\n")
    dev.until("Ready")
    assert loaded(dev, "topology") == file.read_text()


def test_dev_outlives_a_func_that_cannot_start_after_a_save(running):
    app, dev = running
    (app / "host.json").write_text('{"version": "1.0"}')
    failed = dev.until("The app is not running")

    (app / "host.json").write_text('{"version": "2.0"}')
    dev.until("Ready")
    assert "func ended" in failed
    assert loaded(dev, "version")


@pytest.fixture
def deaf_func(app):
    """Replace `func` with one that prints its last line, but opens no port."""
    (app.parent / "func").write_text(f"#!/bin/sh\necho '{LAST_LINE}'\nexec sleep 600\n")


async def start_func(app, port):
    options = Options(
        app=app, settings_file=app.parent / "settings.json", describe=(), console=(), settings={}, func=True
    )
    async with AsyncExitStack() as version, aclosing(Func(options, Launcher(version, None, app.parent))) as func:
        await func.start(await func.update({}, {}), port, version)


async def test_another_program_on_the_port_is_not_taken_for_func(app, deaf_func):
    with socket.create_server(("127.0.0.1", 0)) as other, pytest.raises(PartFailed, match="another program has it"):
        await start_func(app, other.getsockname()[1])


async def test_a_func_that_never_opens_its_port_is_not_ready(app, deaf_func, monkeypatch):
    monkeypatch.setattr("local.dev.func._PORT_SECONDS", 0.2)
    with pytest.raises(PartFailed, match="did not open port"):
        await start_func(app, 0)


def test_a_plain_func_start_works_with_the_file_that_dev_writes(app, tmp_path):
    """This is the manual's recipe for VS Code, whose Functions extension runs `func start` in the project."""
    file, log, port = app / "local.settings.json", tmp_path / "func.log", unused_port()
    with running_dev(app, "--no-host") as dev, log.open("w") as output:
        dev.until("Ready")
        settings = json.loads(file.read_text())
        settings["Values"]["Colour"] = "green"
        file.write_text(json.dumps(settings))
        dev.until("Ready")

        with subprocess.Popen(["func", "start", "--port", str(port)], cwd=app, stdout=output, stderr=output) as func:  # noqa: S603, S607
            try:
                Dev(func, log).until(LAST_LINE)
                sent = run_in(app, "send", "orders", "--id", "1", "--json", stdin='{"order": "o1"}')
                wait_until(lambda: psutil.Process(func.pid).net_connections())
                colour = get(f"http://127.0.0.1:{port}/api/loaded/colour")
            finally:
                func.terminate()

    assert sent.code == 0
    assert [result["outcome"] for [result] in sent.json["copies"]] == ["processed"]
    assert colour == "green"
    assert json.loads(file.read_text()) == settings
