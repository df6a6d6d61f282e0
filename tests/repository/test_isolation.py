"""Checks that a test, a command in its process and a nested pytest cannot disturb other tests."""

import logging
import os
import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import ModuleType

import pytest

from shared.idempotency.diagnostics.mistakes import warn_once
from tests.support.selection import is_library_test
from tests.support.source_folders import copy_sources
from tests.support.terminal import run_in

ROOT = Path(__file__).parents[2]
APP = """
import logging, os
from shared.app import IdempotentApp
from shared.idempotency.diagnostics.mistakes import warn_once
from own_package.names import QUEUE

os.environ["LeftBehind"] = "yes"
logging.getLogger("idempotency").addHandler(logging.StreamHandler())
logging.getLogger("idempotency").setLevel(logging.DEBUG)
warn_once("A warning of the app.")
app = IdempotentApp()
app.queue(QUEUE)
"""


def write_app(folder, queue):
    (folder / "own_package").mkdir(parents=True, exist_ok=True)
    (folder / "own_package/names.py").write_text(f"QUEUE = {queue!r}")
    (folder / "function_app.py").write_text(APP)


def state():
    logger = logging.getLogger("idempotency")
    handlers = [each for each in logger.handlers if not isinstance(each, logging.NullHandler)]
    modules = [sys.modules.get(name) for name in ("function_app", "own_package", "own_package.names")]
    return Path.cwd(), dict(os.environ), sys.path.copy(), logger.level, handlers, modules


def test_each_command_sees_the_current_app_and_leaves_no_state(tmp_path, monkeypatch, caplog):
    monkeypatch.setitem(sys.modules, "function_app", ModuleType("function_app"))
    before = state()
    for queue in ("first", "other"):
        write_app(tmp_path, queue)
        warn_once("A warning of the app.")
        ran = run_in(tmp_path, "topology", settings={"Given": "yes"})
        assert (ran.code, f"queues.{queue}" in ran.out, "A warning of the app." in ran.err) == (0, True, True), ran
        assert state() == before
    assert caplog.messages.count("A warning of the app.") == 4


def test_a_command_that_raises_leaves_no_state(tmp_path):
    write_app(tmp_path, "first")
    before = state()
    (tmp_path / "failing.py").write_text("import function_app\nraise KeyError")
    with pytest.raises(KeyError):
        run_in(tmp_path, module="failing")
    assert state() == before


def test_commands_in_several_threads_keep_to_their_own_folders(tmp_path):
    queues = [f"queue-{number}" for number in range(4)]
    for queue in queues:
        write_app(tmp_path / queue, queue)
    with ThreadPoolExecutor(len(queues)) as pool:
        runs = pool.map(lambda queue: run_in(tmp_path / queue, "topology"), queues)
    assert [f"queues.{queue}" in ran.out for queue, ran in zip(queues, runs, strict=True)] == [True] * len(queues)


def test_a_nested_pytest_does_not_use_or_clean_the_machines_temporary_folder(tmp_path):
    (machine := tmp_path / "machine").mkdir()
    (tmp_path / "test_nested.py").write_text("def test_nested(tmp_path):\n    assert tmp_path.is_dir()")

    environment = os.environ | {"TMPDIR": str(machine), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    subprocess.run([sys.executable, "-m", "pytest"], cwd=tmp_path, env=environment, check=True)

    assert list(machine.iterdir()) == []


CHANGES = {
    "the environment variable LeftBehind": 'os.environ["LeftBehind"] = "yes"',
    "the environment variable PATH": 'del os.environ["PATH"]',
    "the working folder": 'os.chdir("/")',
    "shared.transports.service_bus.RETRY_BUDGET": "service_bus.RETRY_BUDGET = 1",
    "the level of the logger idempotency.new": 'logging.getLogger("idempotency.new").setLevel("DEBUG")',
    "`disabled` of the logger idempotency": 'logging.getLogger("idempotency").disabled = True',
    "the log record factory": "logging.setLogRecordFactory(lambda *args: logging.LogRecord(*args))",
}
CHANGING_TESTS = """
import logging, os, pytest
from shared.transports import service_bus

def state():
    logs = logging.getLogger("idempotency").disabled, logging.getLogger("idempotency.new").level
    variables = os.getenv("LeftBehind"), os.getenv("PATH")
    return variables, os.getcwd(), service_bus.RETRY_BUDGET, logs, logging.getLogRecordFactory()

BEFORE = state()

@pytest.mark.parametrize("change", {changes})
def test_changes(change):
    exec(change)

def test_finds_everything_restored():
    assert state() == BEFORE

def test_uses_monkeypatch(monkeypatch):
    monkeypatch.setenv("LeftBehind", "yes")
    monkeypatch.setattr(service_bus, "RETRY_BUDGET", 1)
    monkeypatch.chdir("/")

@pytest.fixture(scope="module")
def shared_fixture():
    os.environ["OfTheFile"] = "yes"

def test_uses_a_shared_fixture(shared_fixture):
    pass
"""


def test_a_test_that_leaves_the_process_changed_fails_and_the_next_one_is_unaffected(tmp_path):
    (tmp_path / "conftest.py").write_text("from tests.conftest import *\ndel pytest_xdist_make_scheduler")
    (tmp_path / "tests/app").mkdir(parents=True)
    (tmp_path / "tests/app/test_changing.py").write_text(CHANGING_TESTS.format(changes=list(CHANGES.values())))
    (tmp_path / "tests/test_of_the_owner.py").write_text("import os\ndef test_is_not_checked(): os.chdir('/')")

    environment = os.environ | {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", "pytest", "-q", "-rN"]
    output = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True).stdout  # noqa: S603

    reported = re.findall(r"This changed (.*) for all later tests", output)
    assert reported == [*CHANGES, "the environment variable OfTheFile"], output
    assert f"{len(CHANGES) + 4} passed, {len(reported)} errors" in output


def test_a_copy_of_a_source_folder_has_no_caches(tmp_path):
    for name in ("hooks/check.py", "hooks/__pycache__/check.pyc.1234", ".mypy_cache/data", ".azure/settings"):
        (tmp_path / "sources" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "sources" / name).touch()

    copy = copy_sources(tmp_path / "sources", tmp_path / "copy", without=[".azure"])

    assert sorted(copy.rglob("*")) == [copy / "hooks", copy / "hooks/check.py"]


def test_no_test_copies_a_folder_without_that_helper():
    files = [file for file in ROOT.glob("tests/**/*.py") if "releases" not in file.parts]
    library_tests = [file for file in files if is_library_test(file.relative_to(ROOT).as_posix())]
    copying = [file.name for file in library_tests if re.search(r"\bcopytree\(", file.read_text())]
    assert copying == []
