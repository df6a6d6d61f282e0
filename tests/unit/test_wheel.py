"""The wheel, built from a checkout and installed where nothing else is."""

import asyncio
import json
import os
import re
import shutil
import subprocess
import sys
import sysconfig
import tomllib
import zipfile
from pathlib import Path
from typing import Any

import pytest
from packaging.requirements import Requirement

from local.cosmos import Cosmos
from tests.examples import LOCK_TOKEN
from tests.settlement_service import serving

ROOT = Path(__file__).parents[2]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
OF_THE_APP = {"payments", "retail"}
"""Folders of `shared` that are not for others."""
README = (ROOT / "README.md").read_text()
[APP] = re.findall(r"```python\n(# function_app.py of another app\n.*?)```", README, re.DOTALL)
SETTLING = """
from idempotent_consumers.transports.settlement import Settlement


@app.service_bus_queue_trigger(arg_name="message", queue_name="orders", connection="ServiceBusConnection")
async def keep_order_and_settle(message: func.ServiceBusMessage, settlement: Settlement) -> None:
    await service_bus.consume(ORDERS, message, settlement)
"""
CONSUMER = """
import asyncio, sys
from idempotent_consumers import Delivery, IdempotentConsumer, InboxMarker, RetentionWindow, __version__
from idempotent_consumers.stores.memory import MemoryStore

async def create(message, work):
    work.create({"id": message})

consumer = IdempotentConsumer(
    name="create", parse=lambda delivery: delivery.body.decode(), partition=lambda delivery: "1", handler=create,
    store=MemoryStore(partition_property="p"), placement=InboxMarker(RetentionWindow(60)),
)
for _ in range(2):
    print(type(asyncio.run(consumer.consume(Delivery(source="queue", message_id="1", body=b"a")))).__name__)
print(__version__)
"""


def run(*command: str | Path, **changes: Any) -> str:
    """What a command prints; it fails with its output."""
    ran = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False, **changes)  # noqa: S603
    assert ran.returncode == 0, ran.stdout + ran.stderr
    return ran.stdout


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Built offline from what a checkout holds, in a copy: building leaves files behind."""
    tree = tmp_path_factory.mktemp("checkout")
    for file in ("pyproject.toml", "README.md"):
        shutil.copy(ROOT / file, tree)
    for folder in ("library", "shared"):
        shutil.copytree(ROOT / folder, tree / folder, ignore=shutil.ignore_patterns("__pycache__"))
    pip = (sys.executable, "-m", "pip", "wheel", ".", "--no-build-isolation", "--no-index", "--no-deps")
    run(*pip, "--wheel-dir", "dist", cwd=tree)
    [built] = (tree / "dist").iterdir()
    return built


@pytest.fixture(scope="module")
def python(wheel: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """An interpreter that knows the standard library and the wheel."""
    place = tmp_path_factory.mktemp("empty") / "venv"
    run(sys.executable, "-m", "venv", "--without-pip", place)
    python = place / "bin" / "python"
    run(sys.executable, "-m", "pip", "--python", python, "install", "--no-index", "--no-deps", wheel)
    return python


def test_the_wheel_holds_one_package_with_all_of_the_library_and_nothing_of_the_app(wheel: Path) -> None:
    """A folder that is new under `shared` is the app's own, or is listed in pyproject.toml."""
    parts = [file.relative_to(ROOT / "shared") for file in (ROOT / "shared").rglob("*.py")]
    rooms = [part for part in parts if len(part.parts) > 1 and part.parts[0] not in OF_THE_APP]
    library = {f"idempotent_consumers/{part}" for part in rooms}
    held = {name for name in zipfile.ZipFile(wheel).namelist() if ".dist-info/" not in name}
    assert held == library | {"idempotent_consumers/__init__.py", "idempotent_consumers/py.typed"}


def test_what_the_extras_ask_for_is_what_is_tested_here() -> None:
    """Each requirement of an extra allows the version that requirements.txt pins; the base has none."""
    pinned = {
        required.name: required.specifier
        for line in (ROOT / "requirements.txt").read_text().splitlines()
        if line and not line.startswith("#")
        for required in [Requirement(line)]
    }
    assert PROJECT["dependencies"] == []
    for lines in PROJECT["optional-dependencies"].values():
        for asked in map(Requirement, lines):
            [*versions] = [one.version for one in pinned[asked.name] if one.operator in ("==", ">=")]
            assert all(asked.specifier.contains(version) for version in versions), asked


def test_the_base_needs_the_standard_library_only(python: Path, tmp_path: Path) -> None:
    """A consumer over the memory store runs where nothing else is installed, and the version is known."""
    assert run(python, "-c", CONSUMER, cwd=tmp_path).split() == ["Processed", "Duplicate", PROJECT["version"]]


async def invoked(python: Path, app: Path, function: str, *arguments: str, **settings: str) -> dict[str, Any]:
    """What Microsoft's worker reports of one message, from the environment of the wheel with Azure's packages added."""
    worker = await asyncio.create_subprocess_exec(
        *(python, "-m", "tests.run_in_worker", "--invoke", function, *arguments),
        cwd=app,
        env={"PATH": os.environ["PATH"], "PYTHONPATH": f"{ROOT}:{sysconfig.get_path('purelib')}"} | settings,
        stdout=asyncio.subprocess.PIPE,
    )
    out, _ = await worker.communicate()
    report = json.loads(out)
    assert "error" not in report, report
    return dict(report)


async def test_a_rejected_message_is_never_acknowledged_by_a_plain_app(python: Path, tmp_path: Path) -> None:
    """The README's app, whose trigger completes what returns: a good message returns; one without an id is raised, or
    dead-lettered where there is a settlement."""
    (tmp_path / "function_app.py").write_text(APP + SETTLING)
    async with Cosmos.serving(topology=ROOT / "topology.json") as cosmos, serving() as service:
        host, port = service.address.split(":")

        async def failure(function: str, *arguments: str) -> str | None:
            at = ("--host", host, "--port", port)
            report = await invoked(
                python, tmp_path, function, *at, *arguments, CosmosConnection=cosmos.connection_string
            )
            [trigger] = report["functions"][function]
            assert trigger.get("autoCompleteMessages", True), "the host's default is to complete"
            told: str | None = report["failure"]
            return told

        good, rejected, settled = await asyncio.gather(
            failure("keep_order", "--message-id", "1001/placed"),
            failure("keep_order"),
            failure("keep_order_and_settle", "--message-id", "1002/placed"),
        )
        assert (good, settled) == (None, None)
        assert "MessageRejected: NoStableKey" in (rejected or "")
        service.locked.add(LOCK_TOKEN)
        assert await failure("keep_order_and_settle") is None
        assert [told[:2] for told in service.settled] == [("complete",), ("dead_letter", "NoStableKey")]
