"""Follows the tutorial and the guide for an existing app with the installed package, on any platform.

    python tests/distribution/first_steps.py EMPTY_FOLDER

It is a script, because the rest of the test suite does not run on Windows. `test_getting_started.py` also runs it.
"""

import json
import re
import shutil
import signal
import subprocess
import sys
import time
import urllib.parse
import urllib.request
from contextlib import chdir, contextmanager
from pathlib import Path

import psutil

DOCS = Path(__file__).resolve().parents[2] / "docs"
CLI = shutil.which("idempotent-consumers")
SECONDS = 600
IS_WINDOWS = sys.platform == "win32"

# Windows sends Ctrl-C to every process of a console, so `dev` gets its own, which this program joins.
PRESS_CTRL_C = """
import ctypes, sys
kernel = ctypes.windll.kernel32
kernel.FreeConsole()
assert kernel.AttachConsole(int(sys.argv[1]))
kernel.SetConsoleCtrlHandler(None, True)
assert kernel.GenerateConsoleCtrlEvent(0, 0)
"""


def python_blocks(page):
    return re.findall(r"```python\n(.*?)```", (DOCS / page).read_text(encoding="utf-8"), re.DOTALL)


def run(*arguments, body=None, exit_code=0, program=CLI):
    given = json.dumps(body, ensure_ascii=False)
    ran = subprocess.run([program, *arguments], input=given, capture_output=True, encoding="utf-8", timeout=SECONDS)  # noqa: S603
    assert ran.returncode == exit_code, f"{arguments}: {ran.stdout}{ran.stderr}"
    return ran.stdout


def eventually(condition, explain):
    deadline = time.monotonic() + SECONDS
    while not (result := condition()):
        assert time.monotonic() < deadline, explain()
        time.sleep(0.1)
    return result


def has_ended(process):
    try:
        return not process.is_running() or process.status() == psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return True


class Background:
    """A program that keeps running, with its output in a file."""

    def __init__(self, command, log, folder=None):
        self._log = log
        self._position = 0
        own_console = {"creationflags": subprocess.CREATE_NO_WINDOW} if IS_WINDOWS else {}
        with log.open("wb") as output:
            # On Windows, the local host stops when its input ends.
            streams = {"stdin": subprocess.PIPE, "stdout": output, "stderr": output}
            self.process = subprocess.Popen(command, cwd=folder, **streams, **own_console)  # noqa: S603

    def output(self):
        return self._log.read_text(encoding="utf-8", errors="replace")

    def until(self, pattern):
        def search():
            assert self.process.poll() is None, self.output()
            return re.compile(pattern).search(self.output(), self._position)

        found = eventually(search, lambda: f"No {pattern!r} in:\n{self.output()}")
        self._position = found.end()
        return found

    def end(self, how):
        """End the program, and check that every process that it has started ends too."""
        started = psutil.Process(self.process.pid).children(recursive=True)
        assert len(started) >= 4, started
        how()
        self.process.wait(SECONDS)
        eventually(lambda: all(map(has_ended, started)), lambda: [each for each in started if not has_ended(each)])

    def press_ctrl_c(self):
        if IS_WINDOWS:
            run("-c", PRESS_CTRL_C, str(self.process.pid), program=sys.executable)
        else:
            self.process.send_signal(signal.SIGINT)


@contextmanager
def background(*command, log="../dev.log", folder=None):
    running = Background(command, Path(log), folder)
    try:
        yield running
    finally:
        running.process.kill()
        running.process.wait()


def dev(*options):
    return background(CLI, "dev", "--free-ports", "--data", "../data", *options)


def stop(running):
    running.end(running.press_ctrl_c)
    assert running.process.returncode == 0, running.output()
    assert running.output().endswith("Stopped.\n"), running.output()
    assert "Traceback" not in running.output(), running.output()


def kill(running):
    """Kill the interpreter, which on Windows is a child of the program that was started."""
    pid = json.loads(Path(".idempotent-consumers/settings.json").read_text(encoding="utf-8"))["Pid"]
    running.end(psutil.Process(pid).kill)


def document(name, partition="c1"):
    return json.loads(run("documents", "get", "customers", partition, name))


def follow_the_tutorial():
    starter, outbox = python_blocks("getting-started.md")
    assert "2 passed" in run("-m", "pytest", "-q", program=sys.executable)
    with dev() as running:
        link = running.until(r"Console +(\S+)\nReady")[1]
        browser = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor())
        with browser.open(link, timeout=SECONDS) as signed_in:
            console = urllib.parse.urljoin(link, signed_in.headers["Refresh"].partition("url=")[2])
        run("dev", exit_code=1)

        sent = run("send", "orders", "order.json", "--wait", "120")
        assert re.search("Copy 1: processed.*\n  Wrote total .*500", sent), sent
        assert "Copy 1: duplicate" in run("send", "orders", "order.json", "--wait", "120")
        assert document("total")["cents"] == 500
        assert "duplicate delivery" in run("explain", "order-1")

        order = {"order_id": "Łódź *", "customer_id": "Łódź o'brien", "cents": 7}
        assert "customers Łódź o'brien" in run("send", "orders", "--id", "Łódź *", body=order)

        Path("function_app.py").write_text(f"{starter}\n\n{outbox}", encoding="utf-8")
        running.until("count_refund(?s:.*)Ready")
        refund = {"refund_id": "refund-1", "customer_id": "c1", "cents": 100}
        assert "Published Refunded" in run("send", "refunds", "--wait", "120", body=refund)
        running.until("shop-events/statistics: processed")
        invalid = {"refund_id": "refund-2", "customer_id": "c1"}
        assert "Malformed" in run("send", "refunds", body=invalid, exit_code=1)
        assert "dead-letters resubmit refunds:2" in run("status", exit_code=1)
        with browser.open(console, timeout=SECONDS) as overview:
            assert b"Malformed" in overview.read()

        Path("refund.json").write_text(json.dumps(invalid | {"cents": 50}), encoding="utf-8")
        why = "The amount was missing."
        run("dead-letters", "resubmit", "refunds:2", "--body", "refund.json", "--why", why)
        running.until("shop-events/statistics: processed")
        assert (document("total")["cents"], document("refunds")["count"]) == (350, 2)
        stop(running)


def run_beside_another_host():
    """The local host stands in for Core Tools. It gets only what the printed line gives to `func start`."""
    Path("local.settings.json").write_text('{"Values": {"Colour": "green"}}', encoding="utf-8")
    with dev("--no-host") as running:
        folder = running.until(r"(?:cd|Set-Location -LiteralPath) '?(.*?func-\w+)(?s:.*)Ready")[1]
        assert "amount was missing" in run("explain", "refund-2")  # Azurite saved its data when it was stopped.
        host = (sys.executable, "-m", "idempotent_consumers.local.host", "--port", "0")
        with background(*host, log="../host.log", folder=folder) as func:
            func.until("host ready")
            run("send", "orders", "--wait", "0", body={"order_id": "order-2", "customer_id": "c1", "cents": 500})
            eventually(lambda: document("total")["cents"] == 850, func.output)
        kill(running)


def protect_an_existing_app():
    Path("function_app.py").write_text(python_blocks("once.md")[0], encoding="utf-8")
    Path("host.json").write_text('{"version": "2.0"}', encoding="utf-8")
    settings = {"AzureWebJobsStorage": "UseDevelopmentStorage=true", "InvoiceQueue": "invoices"}
    Path("local.settings.json").write_text(json.dumps({"Values": settings}), encoding="utf-8")
    with dev() as running:
        running.until("Ready")
        for outcome in ("processed", "duplicate"):
            run("send", "invoices", body={"invoiceId": "i1"})
            running.until(f"send-invoice: {outcome}")
        assert running.output().count("Mailed invoice i1") == 1
        kill(running)


def main(folder):
    if IS_WINDOWS:
        import ctypes

        ctypes.windll.kernel32.SetConsoleCtrlHandler(None, False)  # A CI runner can pass on "ignore Ctrl-C".
    existing = folder / "existing/app"
    existing.mkdir(parents=True)
    with chdir(folder):
        run("init", "shop")
    with chdir(folder / "shop"):
        follow_the_tutorial()
        run_beside_another_host()
    with chdir(existing):
        protect_an_existing_app()
    print("Every step passed.")  # noqa: T201


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve())
