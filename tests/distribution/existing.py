"""Runs the apps in existing_apps/ under `dev`. They use only the SDK's own triggers, and have no topology.json.

While a file named `hold` is in an app's folder, its main function logs "holding" and waits before it does its work.
"""

import json
import os
import re
import signal
import urllib.request
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from tests.support.dev import Dev
from tests.support.source_folders import copy_sources

from .terminal import Terminal

APPS = Path(__file__).with_name("existing_apps")
# These look like cloud connections to `dev`, but no name under .invalid can be resolved.
_STORAGE = "DefaultEndpointsProtocol=https;AccountName=prod;AccountKey=a2V5;EndpointSuffix=storage.invalid"
_NAMESPACE = "Endpoint=sb://prod.invalid/;SharedAccessKeyName=app;SharedAccessKey=a2V5"
_COSMOS = "AccountEndpoint=https://prod.invalid/;AccountKey=a2V5;"
SETTINGS = {
    "mail": {"InvoiceQueue": "Invoices", "MailStorage": _STORAGE, "ARCHIVE_STORAGE": _STORAGE, "Customers": _COSMOS},
    "ledger": {"DepositQueue": "deposits", "Bank": _NAMESPACE, "Stream__fullyQualifiedNamespace": "prod.invalid"},
    "readings": {"ReadingHub": "readings", "Devices": _NAMESPACE},
}


@dataclass
class RunningApp:
    terminal: Terminal
    dev: Dev
    banner: str
    """What `dev` printed up to "Ready"."""

    @property
    def folder(self):
        return self.terminal.folder

    def send(self, arguments, body, exit_code=0):
        (self.folder / "message").write_text(json.dumps(body))
        return self.terminal.run(f"idempotent-consumers send {arguments} < message", exit_code)

    def lines(self, file):
        return [json.loads(line) for line in (self.folder / file).read_text().splitlines()]

    def send_and_kill_worker(self, arguments, body):
        """Kill the worker while it has the message. The message's next delivery is not held."""
        (self.folder / "hold").touch()
        self.send(arguments, body)
        self.dev.until("holding")
        url = re.search(r"HTTP +(\S+)", self.banner)[1]
        with urllib.request.urlopen(f"{url}/admin/host/status", timeout=60) as response:  # noqa: S310
            os.kill(json.load(response)["worker"]["pid"], signal.SIGKILL)
        (self.folder / "hold").unlink()


@contextmanager
def running(name, parent, environment, edit=lambda source: source):
    """Copy an app into `parent`, change its source with `edit`, and run it with the installed command."""
    folder = copy_sources(APPS / name, parent / name)
    source = folder / "function_app.py"
    source.write_text(edit(source.read_text()))
    (folder / "local.settings.json").write_text(json.dumps({"IsEncrypted": False, "Values": SETTINGS[name]}))
    terminal = Terminal(folder, environment)
    with terminal.dev() as dev:
        yield RunningApp(terminal, dev, dev.until("Ready"))
