"""What `dev --no-host` shows at its start, and how it follows the app's settings."""

import re
from pathlib import Path

import pytest

from local.settings_file import read_values
from tests.support.dev import running_dev

APP = """
import logging

import azure.functions as func
from shared.app import IdempotentApp
from shared.idempotency.diagnostics.mistakes import warn_once

app = IdempotentApp(strict=False)
app.setting("MaxCents")
logging.warning("The app's own warning")
warn_once("A warning of the library during the import")

@app.queue_trigger("message", "invoices", "AzureWebJobsStorage")
@app.blob_output("copy", "copies/latest", "AzureWebJobsStorage")
@app.once("copy", identity=lambda message: message.get_body().decode(), in_doubt="repeat")
def copy_invoice(message: func.QueueMessage, copy: func.Out[str]) -> None: ...

@app.timer_trigger("timer", "0 0 22-2 * * *")
@app.cosmos_db_input("rows", "Reports", "shop", "rows")
def report(timer: func.TimerRequest, rows: func.DocumentList) -> None: ...
"""


@pytest.fixture(scope="module")
def started(tmp_path_factory):
    """A running `dev`, and what it printed at its start."""
    folder = tmp_path_factory.mktemp("app")
    (folder / "function_app.py").write_text(APP)
    (folder / "host.json").write_text('{"version": "2.0"}')
    with running_dev(folder, "--no-host") as dev:
        yield dev, dev.until("Ready")


@pytest.mark.parametrize(
    "text",
    [
        "The app's own warning",
        "during the import",
        "A late copy",
        "report: The schedule",
        "report: dev creates Cosmos DB",
    ],
)
def test_each_warning_is_shown_once(started, text):
    _, output = started
    assert output.count(text) == 1


def test_func_gets_the_settings_that_the_user_creates_and_edits(started):
    dev, _ = started
    own = dev.log.with_name("local.settings.json")

    own.write_text('{"Values": {"MaxCents": "10000"}}')
    folder = Path(re.search(r"cd (\S+) && ", dev.until("Ready"))[1])
    assert read_values(folder / own.name)["MaxCents"] == "10000"

    own.write_text('{"Values": {"MaxCents": "100"}}')
    assert "func start" not in dev.until("Ready"), "the printed line still works"
    assert read_values(folder / own.name)["MaxCents"] == "100"


def test_an_app_that_cannot_be_indexed_still_gets_its_services(started):
    dev, _ = started
    dev.log.with_name("function_app.py").write_text(APP + "\n@app.function_name('lost')\ndef no_trigger(): ...\n")
    assert "cannot be indexed" in dev.until("Ready")
