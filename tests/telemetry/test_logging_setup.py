"""The app's own logging set-up loses none of the library's records without a warning, and doubles none."""

import json
import os
import subprocess
import sys
from dataclasses import dataclass

import pytest

from local.stack.launcher import ROOT
from tests.support.dev import TIMEOUT_SECONDS, running_dev, start
from tests.support.waiting import wait_until

HIDDEN = "The logger idempotency does not reach Application Insights"
PRELUDE = """
import io, logging, logging.config, logging.handlers, queue

import azure.functions as func
from opentelemetry.instrumentation.logging.handler import LoggingHandler

from shared.app import IdempotentApp, IdempotentBlueprint

root = logging.getLogger()
library = logging.getLogger("idempotency")

def redact(record):
    record.msg, record.args = record.getMessage().replace("private", "***"), ()
    return True
"""
CONSUMER = """
@owner.on_queue("orders", container=owner.container("orders", partition_key="/order"), partition="order")
async def place(message: dict, work) -> None:
    work.upsert({"id": "order", "cents": message["cents"]})
"""
APP = f"owner = IdempotentApp(database='shop'){CONSUMER}"
BLUEPRINT = f"""
app = func.FunctionApp()
owner = IdempotentBlueprint(database='shop'){CONSUMER}
app.register_functions(owner)
"""
WORKER = """
import asyncio, json, logging, os, sys

from opentelemetry._logs import set_logger_provider
from opentelemetry.instrumentation.logging.handler import LoggingHandler
from opentelemetry.metrics import set_meter_provider
from opentelemetry.sdk._logs import LoggerProvider
from opentelemetry.sdk._logs.export import InMemoryLogRecordExporter, SimpleLogRecordProcessor
from opentelemetry.sdk.metrics import MeterProvider

from local.host.worker import runtime

memory, provider = InMemoryLogRecordExporter(), LoggerProvider()
provider.add_log_record_processor(SimpleLogRecordProcessor(memory))
set_logger_provider(provider)
set_meter_provider(MeterProvider())
logging.getLogger().setLevel(logging.INFO)
logging.getLogger(os.environ["PYTHON_APPLICATIONINSIGHTS_LOGGER_NAME"]).addHandler(LoggingHandler())

async def main():
    from shared.idempotency import Delivery, DeliveryEnded, Reason, Rejected
    from shared.telemetry.logs import tell

    assert (await runtime.index(os.getcwd())).functions
    await asyncio.sleep(0)

    app = sys.modules["function_app"]
    getattr(app, "in_a_function", list)()
    delivery = Delivery(source="orders", message_id="m", body=b"{}", correlation_id="c-9")
    outcome = Rejected(Reason.REFUSED, "The address is private.")
    tell(DeliveryEnded(consumer="orders", delivery=delivery, key="k", outcome=outcome, error=None, seconds=0))
    getattr(app, "flush", list)()

asyncio.run(main())
records = [each.log_record for each in memory.get_finished_logs()]
print(json.dumps([str(record.body) for record in records if record.attributes.get("correlationId") == "c-9"]))
"""

FORCE = "logging.basicConfig(level=logging.INFO, force=True)"
DISABLE = "logging.config.dictConfig({'version': 1})"
ADD = "root.addHandler(LoggingHandler())"
INI = "[loggers]\nkeys=root\n[handlers]\nkeys=\n[formatters]\nkeys=\n[logger_root]\nhandlers="
SUBCLASS = "class Own(LoggingHandler): ...\nroot.handlers[:] = [Own()]\nroot.handlers[0].addFilter(redact)"
QUEUE = """
[exporter] = [handler for handler in root.handlers if isinstance(handler, LoggingHandler)]
exporter.addFilter(redact)
listener = logging.handlers.QueueListener(queue.Queue(), exporter)
listener.start()
flush = listener.stop
root.handlers[:] = [logging.handlers.QueueHandler(listener.queue)]
"""
FACTORY = """
def factory(*args, create=logging.getLogRecordFactory(), **kwargs):
    record = create(*args, **kwargs)
    record.correlationId = record.event = record.consumer = "the app's"
    return record
logging.setLogRecordFactory(factory)
"""


@dataclass(frozen=True)
class Setup:
    lines: list
    exported: int
    remedy: str = ""
    """A part of the warning, if there is one."""
    logger_name: str = ""

    def write(self, folder):
        (folder / "function_app.py").write_text("\n".join([PRELUDE, *self.lines]))
        (folder / "host.json").write_text('{"version": "2.0"}')
        path = os.pathsep.join(map(str, (folder, ROOT)))
        return os.environ | {"PYTHON_APPLICATIONINSIGHTS_LOGGER_NAME": self.logger_name, "PYTHONPATH": path}

    def assert_reported(self, output):
        warnings = [line for line in output.splitlines() if HIDDEN in line]
        assert [self.remedy in warning for warning in warnings] == [True] * bool(self.remedy), output


SETUPS = {
    "none": Setup([APP], 1),
    "basicConfig": Setup(["logging.basicConfig(level=logging.ERROR)", APP], 1),
    "basicConfig with force": Setup([FORCE, APP], 0, "without force=True"),
    "dictConfig": Setup([DISABLE, APP], 1),
    "dictConfig after the app": Setup([APP, DISABLE], 1),
    "dictConfig after a blueprint": Setup([BLUEPRINT, DISABLE], 1),
    "dictConfig with root": Setup(["logging.config.dictConfig({'version': 1, 'root': {'level': 20}})", APP], 0, "root"),
    "fileConfig": Setup([APP, f"logging.config.fileConfig(io.StringIO({INI!r}))"], 0, "replace fileConfig"),
    "cleared handlers": Setup(["root.handlers.clear()", APP], 0, "do not clear"),
    "cleared after a blueprint": Setup([BLUEPRINT, "root.handlers.clear()"], 0, "do not clear"),
    "all handlers but the exporter cleared": Setup(
        ["root.handlers[:] = [each for each in root.handlers if isinstance(each, LoggingHandler)]", APP], 1
    ),
    "a root level of ERROR": Setup(["root.setLevel(logging.ERROR)", APP], 0, "to INFO"),
    "another logger's name": Setup([APP], 0, "Remove the setting", logger_name="shop"),
    "the library's logger's name": Setup([FORCE, APP], 1, logger_name="idempotency"),
    "that logger's handlers on the library's": Setup(
        ["library.handlers += logging.getLogger('shop').handlers", APP], 1, logger_name="shop"
    ),
    "propagate=False": Setup(["library.propagate = False", APP], 0, "Remove its propagate=False"),
    "silenced by its level": Setup([FORCE, "library.setLevel(logging.CRITICAL)", APP], 0),
    "a subclass of the exporter that redacts": Setup([SUBCLASS, APP], 1),
    "a queue before an exporter that redacts": Setup([QUEUE, APP], 1),
    "an exporter that a function adds": Setup([FORCE, APP, f"def in_a_function(): {ADD}"], 1, "without force=True"),
    "an exporter that is added after a blueprint": Setup([FORCE, BLUEPRINT, ADD], 1),
    "a record factory": Setup([FACTORY, APP], 1),
}


def python(folder, environment, *arguments):
    command = [sys.executable, *arguments]
    options = {"capture_output": True, "text": True, "timeout": TIMEOUT_SECONDS}
    ended = subprocess.run(command, cwd=folder, env=environment, **options)  # noqa: S603
    assert ended.returncode == 0, ended.stderr
    return ended


@pytest.mark.parametrize("name", SETUPS)
def test_a_worker_exports_a_record_once_or_warns(tmp_path, name):
    setup = SETUPS[name]
    environment = setup.write(tmp_path) | {"PYTHON_ENABLE_OPENTELEMETRY": "true"}

    worker = python(tmp_path, environment, "-c", WORKER)

    records = json.loads(worker.stdout)
    assert ["private" in record for record in records] == ["redacts" not in name] * setup.exported
    setup.assert_reported(worker.stderr)


@pytest.mark.parametrize("name", SETUPS)
def test_the_import_before_core_tools_gives_the_same_warning(tmp_path, name):
    setup = SETUPS[name]
    plan = python(tmp_path, setup.write(tmp_path), "-m", "shared.cli.dev_plan", "idempotent-consumers", "--no-host")
    setup.assert_reported("\n".join(json.loads(plan.stdout)["warnings"]))


@pytest.mark.parametrize(
    ("name", "options"),
    [("cleared handlers", []), ("another logger's name", []), ("basicConfig with force", ["--no-host"])],
)
def test_dev_shows_the_warning_once(tmp_path, name, options):
    with running_dev(tmp_path, *options, environment=SETUPS[name].write(tmp_path)) as dev:
        dev.until(f"(?s)(?=.*Ready)(?=.*{HIDDEN})")  # The worker's warnings can follow "Ready".
    SETUPS[name].assert_reported(dev.log.read_text())


def test_status_finds_a_failing_message_after_dict_config_with_a_record_factory(tmp_path):
    environment = Setup([FACTORY, BLUEPRINT, DISABLE], 1).write(tmp_path)
    (tmp_path / "order.json").write_text('{"order": "o1"}')

    def command(*words):
        """Use a new process, because the app's import changes the logging of its own."""
        with start(tmp_path, *words, stdout=subprocess.PIPE) as process:
            return process.communicate(timeout=TIMEOUT_SECONDS)[0]

    with running_dev(tmp_path, environment=environment) as dev:
        dev.until("Ready")
        command("send", "orders", "order.json", "--id", "no-cents", "--wait", "0")
        wait_until(lambda: "KeyError" in command("status"))
    assert HIDDEN not in dev.log.read_text()
