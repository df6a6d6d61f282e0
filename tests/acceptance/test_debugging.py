"""A debugger stops an app under `dev --debug` for longer than all of its limits."""

import json
import re
import shutil
import time
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

import psutil

from tests.support.dap import Editor
from tests.support.dev import run, running_dev
from tests.support.waiting import wait_until

APP = Path(__file__).with_name("debugged_app") / "function_app.py"
HOST = {
    "version": "2.0",
    "functionTimeout": "00:00:07",
    "extensions": {"serviceBus": {"maxAutoLockRenewalDuration": "00:00:01"}, "queues": {"maxPollingInterval": "0:0:1"}},
}
TOPOLOGY = {"queues": {"orders": {"lockDuration": "PT5S"}, "steps": {"lockDuration": "PT5S", "requiresSession": True}}}
LONGER_THAN_EVERY_LIMIT = 8
SHORT_RENEWAL = r"ERROR serviceBus.maxAutoLockRenewalDuration is 00:00:01\. .*"
TROUBLE = r"(?i)retrying(?!.*Contended)|timeout|timed out|blocked|lock\b|rejected|attempt 2|traceback"


@contextmanager
def debugged(folder):
    shutil.copy(APP, folder)
    (folder / "host.json").write_text(json.dumps(HOST))
    (folder / "topology.json").write_text(json.dumps(TOPOLOGY))
    with running_dev(folder, "--debug") as dev:
        yield dev, int(re.search(r"Debugger   127.0.0.1:(\d+) .*Attach to dev --debug", dev.until("Ready"))[1])


def send(folder, entity, *options, **body):
    run(folder, "send", entity, "--wait", "0", *options, body={"owner": "a", **body})


def runs(folder):
    return sorted((folder / "runs.txt").read_text().split())


def listener(dev, port):
    for process in psutil.Process(dev.process.pid).children(recursive=True):
        with suppress(psutil.Error):
            for each in process.net_connections():
                if each.status == psutil.CONN_LISTEN and each.laddr.port == port:
                    assert each.laddr.ip == "127.0.0.1"
                    return process
    return None


def is_alive(process):
    with suppress(psutil.NoSuchProcess):
        return process.status() != psutil.STATUS_ZOMBIE
    return False


def test_messages_commit_once_after_a_long_stop(tmp_path):
    with debugged(tmp_path) as (dev, port):
        send(tmp_path, "orders", "--id", "o1", "--bypass-detection")
        dev.until(rf"Waiting at function_app.py:\d+ for a debugger. Attach to 127.0.0.1:{port}")
        send(tmp_path, "orders", "--id", "o1", "--bypass-detection")
        send(tmp_path, "steps", "--id", "s1", "--session", "a", count=1)
        with closing(Editor(port)) as editor:
            assert (editor.stopped(), editor.evaluate("len(_key) > 0")) == ("charge", "True")
            time.sleep(LONGER_THAN_EVERY_LIMIT)
            # The copy may or may not reach the claim before its next renewal, so check the allowance directly.
            assert float(editor.evaluate("CLAIMS.skew.total_seconds()")) >= LONGER_THAN_EVERY_LIMIT
            editor.resume()
            wait_until(lambda: len(re.findall("processed|duplicate", dev.log.read_text())) == 3)
            editor.request("disconnect")

        lines = [n for n, line in enumerate(APP.read_text().splitlines(), 1) if "# editor breakpoint" in line]
        with closing(Editor(port, {tmp_path / APP.name: lines})) as editor:
            send(tmp_path, "steps", "--id", "s2", "--session", "a", count=2)
            assert (editor.stopped(), editor.evaluate("message['count']")) == ("step", "2")
            time.sleep(LONGER_THAN_EVERY_LIMIT)
            for _ in range(2):
                editor.resume("next")
                editor.stopped()
            assert editor.evaluate("total['count']") == "1"
            editor.resume()
            dev.until("processed.*s2|s2.*processed")
            send(tmp_path, "mails", to="ann")
            assert editor.stopped() == "send_mail"
        dev.until("processed")  # The editor has gone without a request to disconnect.

        assert runs(tmp_path) == ["charge", "mail", "step", "step"]
        assert run(tmp_path, "documents", "get", "items", "a", "total")["document"]["count"] == 3
        output, errors = re.subn(SHORT_RENEWAL, "", dev.log.read_text().partition("Ready")[2])
        assert (errors, re.findall(TROUBLE, output)) == (1, []), dev.log.read_text()


def test_the_port_outlasts_a_worker_but_no_process_outlasts_dev(tmp_path):
    with ExitStack() as editors, debugged(tmp_path) as (dev, port):
        first = listener(dev, port)
        first.kill()
        wait_until(lambda: listener(dev, port) not in (None, first))

        source = APP.read_text().replace('ran("step")', "breakpoint()")
        for save in range(3):
            (tmp_path / APP.name).write_text(f"{source}# {save}\n")
            dev.until("Reloading")
            if not save:
                dev.until("Ready")
                send(tmp_path, "steps", "--session", "a", count=1)
            dev.until("Waiting at")
            editor = editors.enter_context(closing(Editor(port)))
            assert editor.stopped() == "step"
        assert "did not finish" not in dev.log.read_text()
        editor.request("disconnect")
        dev.until("processed")

        editor = editors.enter_context(closing(Editor(port)))
        send(tmp_path, "orders")
        assert editor.stopped() == "charge"
        processes = psutil.Process(dev.process.pid).children(recursive=True)
    wait_until(lambda: not any(map(is_alive, processes)))
    assert dev.process.returncode == 0
    assert "did not leave" not in dev.log.read_text()
