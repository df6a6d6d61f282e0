"""Runs `dev` as a developer does to find and fix a fault: its log lines, its tracebacks and its console."""

import html
import json
import re
import socket
import sys
import time
import urllib.request
from contextlib import AsyncExitStack, ExitStack, contextmanager, suppress
from urllib.error import HTTPError
from urllib.parse import urlencode, urlsplit

import aiohttp

from local.dev.azurite import azurite_program
from local.dev.data import Data
from local.dev.plan import Plan
from local.dev.services import Services
from local.stack import FREE
from local.stack.launcher import Launcher
from shared.operations.environment.settings_file import read_object
from shared.operations.environment.target import DEV_SETTINGS
from tests.support.dev import ROOT, TIMEOUT_SECONDS, running_dev, sign_in
from tests.support.terminal import run_in

APP = """
import logging
from datetime import timedelta

import azure.functions as func
from idempotent_consumers import Holding
from idempotent_consumers.app import IdempotentApp

app = IdempotentApp(database="demo")
items = app.container("items", partition_key="/owner")


@app.on_queue("orders", container=items, partition="owner", holding=Holding(seconds=3, longest=timedelta(seconds=1)))
def order(message: dict, work) -> None:
    logging.debug("root debug line")
    logging.getLogger(__name__).debug("module debug line")
    work.upsert({"id": "total", "cents": int(message["cents"])})


@app.on_queue("refunds", container=items, partition="owner")
async def refund(message: dict, work) -> None:
    raise NotImplementedError("no refunds yet")


@app.on_http("ratios/{owner}", container=items, partition="owner")
async def ratio(message: dict, work) -> None:
    work.upsert({"id": "ratio", "value": 1 / message["by"]})


@app.route("plain", auth_level=func.AuthLevel.ANONYMOUS)
def plain(req: func.HttpRequest) -> str:
    return req.params["name"]
"""
ONCE_APP = """
import logging

import azure.functions as func
from idempotent_consumers.app import IdempotentBlueprint

blueprint = IdempotentBlueprint()


@blueprint.queue_trigger("message", "mail", "AzureWebJobsStorage")
@blueprint.once("mail", identity=lambda message: message.get_json()["id"], in_doubt="repeat")
def mail(message: func.QueueMessage) -> None:
    logging.info("an info line")
    logging.warning("a warning line")
    message.get_json()["to"]


app = func.FunctionApp()
app.register_functions(blueprint)
"""


@contextmanager
def running(tmp_path, source, level, *options):
    (folder := tmp_path / "app").mkdir()
    (folder / "function_app.py").write_text(source)
    (folder / "host.json").write_text((ROOT / "host.json").read_text())
    with running_dev(folder, "--log-level", level, *options, log=tmp_path / "dev.log") as dev:
        yield folder, dev


class Browser:
    def __init__(self, link):
        self.origin = link.partition("/?")[0]
        self._opener, overview = sign_in(link)
        self._root = overview.removesuffix("/")

    def open(self, path, **form):
        data = urlencode(form).encode() if form else None
        request = urllib.request.Request(self._root + path, data, {"Origin": self.origin})  # noqa: S310
        with self._opener.open(request, timeout=TIMEOUT_SECONDS) as response:
            return response.read().decode()

    def until(self, path, text):
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while text not in (page := self.open(path)):
            assert time.monotonic() < deadline, page
            time.sleep(0.2)
        return page


def status_of(url, data=None, **headers):
    try:
        with urllib.request.urlopen(urllib.request.Request(url, data, headers), timeout=TIMEOUT_SECONDS) as response:  # noqa: S310
            return response.status
    except HTTPError as error:
        with error:
            return error.code


def field(name, page):
    return html.unescape(re.search(f'name="{name}" value="([^"]*)"', page)[1])


def test_a_fault_is_seen_fixed_and_resubmitted_in_one_console_tab(tmp_path):
    with running(tmp_path, APP, "debug") as (folder, dev):
        banner, source = dev.until("Ready"), folder / "function_app.py"
        api, link = (re.search(rf"{name} +(http\S+)", banner)[1] for name in ("HTTP", "Console"))
        browser = Browser(link)
        run_in(folder, "send", "refunds", "--id", "r1", "--wait", "0", stdin='{"owner": "a"}')
        for id in ("o1", "o2"):
            body = json.dumps({"owner": "a", "cents": f"<{id}>"})
            assert run_in(folder, "send", "orders", "--id", id, "--wait", "120", stdin=body).code == 1
        for key in "ab":
            assert status_of(f"{api}/api/plain") == 500
            headers = {"Idempotency-Key": key, "Content-Type": "application/json"}
            assert status_of(f"{api}/api/ratios/a", b'{"by": 0}', **headers) >= 500
        assert status_of(f"{api}/api/plain") == 500
        output = dev.until(r"(?s)(ERROR plain failed: KeyError: 'name' \(function_app.py, line \d+\)\n.*){3}")
        frames = re.findall(r'Traceback \(most recent call last\):\n +File "(?:.*)", line \d+, in (.+)', output)
        assert sorted(frames) == ["order", "plain", "ratio", "refund"], output
        assert "DEBUG root debug line\n" in output
        assert "DEBUG module debug line\n" in output
        debug_lines = re.findall(r"^\S+ DEBUG (.*)", output, re.MULTILINE)
        assert [each for each in debug_lines if not each.endswith("debug line") and " RU, " not in each] == []

        page = browser.until("/dead-letters/one?name=orders:1", "Traceback")
        assert ("&lt;o1&gt;" in page, "<o1>" in page, "o2&gt;" in page) == (True, False, False)
        shown = run_in(folder, "dead-letters", "show", "orders:2")
        assert (shown.code, "int() with base 10: '<o2>'" in shown.out) == (0, True), shown
        for path in ("/", "/history?id=r1"):
            browser.until(path, "NotImplementedError: no refunds yet")

        token = field("token", page)
        plan = field("plan", browser.open("/dead-letters/resubmit", token=token, name="orders:1"))
        source.write_text("import missing_module")
        dev.until("The console stays open")
        assert "orders:1" in browser.open("/dead-letters")

        source.write_text(APP.replace('int(message["cents"])', "1").replace("refunds", "returns"))
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while "Ready" not in dev.log.read_text()[dev.position :] and time.monotonic() < deadline:
            assert read_object(folder / DEV_SETTINGS)["appurl"] == api
            browser.open("/style.css")
            time.sleep(0.05)
        reloaded = dev.until("Ready")
        assert "refund: queue returns" in reloaded
        assert re.findall(r"^(HTTP|Services|Functions|Console) ", reloaded, re.MULTILINE) == [], "they are unchanged"
        assert "app · Idempotent Consumers" in browser.open("/")
        assert "returns" in browser.open("/")
        browser.open("/do", token=token, plan=plan, why="Fixed.")
        dev.until(r'\d orders: processed "o1"')
        assert "1 resubmitted" in browser.open("/do", token=token, plan=plan, why="Again.")
        assert status_of(f"{api}/api/plain") == 500
        dev.until(r"plain failed: KeyError.*\n +Traceback")

        assert status_of(browser.origin) == status_of(link, Host="example.invalid") == 403
        assert "Overview" in Browser(link).open("/")
        files = [each for each in (folder / DEV_SETTINGS).parent.rglob("*") if each.is_file()]
        secrets = (link.partition("=")[2], token)
        assert [each for each in files for secret in secrets if secret.encode() in each.read_bytes()] == []


def test_an_app_with_only_a_once_function_at_the_warning_level(tmp_path):
    with running(tmp_path, ONCE_APP, "warning") as (folder, dev):
        browser = Browser(re.search(r"Console +(\S+)", dev.until("Ready"))[1])
        assert run_in(folder, "send", "mail", stdin='{"id": "m1", "to": "ann"}').code == 0
        dev.until("WARNING a warning line")
        run_in(folder, "send", "mail", stdin='{"id": "m2"}')
        dev.until(r'ERROR mail: failed "m2" \(attempt 1\): "KeyError" in function_app.mail, line \d+')
        browser.until("/history?id=m2", "logged 5 times")
        browser.until("/history?id=m2", "KeyError: &#39;to&#39;")
        output = dev.log.read_text()
        assert re.findall(r'File ".*/(.+)", line \d+, in (.+)', output) == [("function_app.py", "mail")]
        assert output.count('failed "m2"') == 1
        assert "mail failed" not in output, "the host repeats what the library has logged"
        assert [each for each in ("an info line", "processed", "succeeded", "Auth level") if each in output] == []
        run_in(folder, "send", "mail", "--times", "2", stdin="{}")
        dev.until(r"(?s)(rejected a message.*){2}")
        output = dev.log.read_text()
        assert output.count("ERROR mail: identity= raised an exception: KeyError: 'id' (function_app.py") == 1
        assert output.count(", in <lambda>") == 1


def take(port, sockets):
    with suppress(OSError):  # Another process was quicker.
        sockets.enter_context(socket.create_server(("127.0.0.1", port)))


def test_a_reload_replaces_the_free_ports_that_were_taken_meanwhile(tmp_path):
    def ports_in(banner):
        return {name: int(port) for name, port in re.findall(r"(HTTP|Debugger) +\S+:(\d+)", banner)}

    with running(tmp_path, APP, "info", "--debug") as (folder, dev), ExitStack() as sockets:
        before = ports_in(dev.until("Ready"))
        (folder / "function_app.py").write_text("(")
        dev.until("save again")
        for port in before.values():
            take(port, sockets)

        (folder / "function_app.py").write_text(APP)
        after = ports_in(dev.until("Ready|save again"))
        assert after.keys() == {"HTTP", "Debugger"}
        assert status_of(f"http://127.0.0.1:{after['HTTP']}/api/plain?name=a") == 200
        assert urlsplit(read_object(folder / DEV_SETTINGS)["appurl"]).port == after["HTTP"]


async def test_a_restarted_database_replaces_a_free_port_that_was_taken(tmp_path):
    async def provide(database):
        settings = await services.provide(Plan({"database": database, "containers": {}}, {"cosmos": "Db"}, [], []), [])
        return int(re.search(r":(\d+)/", settings["Db"])[1])

    async with aiohttp.ClientSession() as session, AsyncExitStack() as exits:
        launcher = Launcher(exits, session, tmp_path)
        services = Services(launcher, FREE, Data(tmp_path), await azurite_program())
        port = await provide("first")
        await launcher.stop("cosmos")
        take(port, exits)
        assert await provide("second") != port


def test_an_exception_without_text_is_named(tmp_path, monkeypatch):
    def time_out(serving):
        serving.close()
        raise TimeoutError

    monkeypatch.setattr("local.dev.server.run_until_signal", time_out)
    monkeypatch.setattr("local.platforms.lead_group", lambda: None)
    for name in ("function_app.py", "host.json"):
        (tmp_path / name).touch()

    result = run_in(tmp_path, "dev", "--no-host")
    assert result.code == 1
    assert "TimeoutError" in result.err


def test_a_hub_without_a_consumer_runs_and_an_upgrade_of_the_library_stops_dev(tmp_path):
    source = (
        "from idempotent_consumers.app import IdempotentApp\n"
        "app = IdempotentApp()\n"
        "@app.route('health')\n"
        "def health(req): return 'OK'\n"
    )
    (folder := tmp_path / "app").mkdir()
    (folder / "function_app.py").write_text(source)
    (folder / "host.json").write_text((ROOT / "host.json").read_text())
    (folder / "topology.json").write_text('{"eventHubs": {"doors": {}}}')
    (version_file := tmp_path / "__init__.py").write_text('__version__ = "1.0.0"\n')
    program = (
        "import pathlib, sys, shared.cli.dev, shared.cli.main\n"
        f"shared.cli.dev.PACKAGE = pathlib.Path({str(tmp_path)!r})\n"
        "sys.exit(shared.cli.main.main())"
    )

    with running_dev(folder, log=tmp_path / "dev.log", cli=(sys.executable, "-c", program)) as dev:
        dev.until("Ready")
        sent = run_in(folder, "send", "doors", "-", stdin="{}")
        assert (sent.code, "No consumer of this app receives it." in sent.out) == (0, True), sent

        version_file.write_text('__version__ = "1.1.0"\n')
        (folder / "function_app.py").write_text(f"{source}\n")
        assert dev.process.wait(TIMEOUT_SECONDS) == 1
    assert "The library was upgraded. Start dev again." in dev.log.read_text()
