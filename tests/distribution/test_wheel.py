"""The wheel, built from a checkout and installed where nothing else is."""

import asyncio
import json
import os
import re
import sys
import sysconfig
import tomllib
import zipfile
from pathlib import Path
from typing import Any

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from local.cosmos import Cosmos
from tests.examples import LOCK_TOKEN
from tests.settlement_service import serving

from .conftest import APPS, ROOT, build, run

PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
OF_THE_APP = {"payments", "retail"}
"""Folders of `shared` that are not for others."""
APP = (APPS / "without_settlement.py").read_text()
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


def test_the_wheel_holds_one_package_with_the_library_and_without_the_sample(wheel: Path, tmp_path: Path) -> None:
    held = set(zipfile.ZipFile(build(ROOT, tmp_path)).namelist())
    assert held == set(zipfile.ZipFile(wheel).namelist()), "deleting the sample changes the wheel"
    assert {name.split("/")[0] for name in held if ".dist-info/" not in name} == {"idempotent_consumers"}
    held = {name.removeprefix("idempotent_consumers/") for name in held}
    files = [file.relative_to(ROOT / "shared") for file in (ROOT / "shared").glob("*/**/*.*")]
    assert held >= {str(file) for file in files if not {"__pycache__", *OF_THE_APP} & set(file.parts)}
    assert held >= {"py.typed", "infra/main.bicep", "local/azurite/package-lock.json"}
    assert not [name for name in held if re.match(r"wiring|payments|local/(demo|\.run)|.*node_modules", name)]


def test_every_library_module_imports_from_the_wheel(python: Path, installed: Path, tmp_path: Path) -> None:
    files = [file.relative_to(installed.parent).with_suffix("") for file in installed.rglob("[a-z]*.py")]
    modules = [".".join(file.parts) for file in files if not {"infra", "local", "templates"} & set(file.parts)]
    program = f"import sys, {', '.join(modules)}; print('shared' in sys.modules)"
    assert run(python, "-c", program, cwd=tmp_path, env={"PYTHONPATH": sysconfig.get_path("purelib")}) == "False\n"


def test_the_tests_and_templates_do_not_need_the_sample(without_sample: Path) -> None:
    """Every remaining test module is imported; those of the app layer's runtime and of the template references run."""
    chosen = "test_runtime or test_references"
    assert " passed" in run(sys.executable, "-m", "pytest", "-k", chosen, cwd=without_sample)
    names = re.compile("retail|place_order|charge_payment|record_movement|register_customer|PaymentsUrl")
    templates = [file for kind in ("bicep", "kql", "json") for file in (without_sample / "infra").rglob(f"*.{kind}")]
    assert [file.name for file in templates if names.search(file.read_text())] == []


def test_the_extras_allow_the_pinned_versions() -> None:
    lines = re.findall(r"^([\w.-]+)==(\S+)", (ROOT / "constraints.txt").read_text(), re.MULTILINE)
    pinned = {canonicalize_name(name): version for name, version in lines} | {PROJECT["name"]: PROJECT["version"]}
    assert PROJECT["dependencies"] == []
    for requirements in PROJECT["optional-dependencies"].values():
        for asked in map(Requirement, requirements):
            assert asked.specifier.contains(pinned[asked.name]), asked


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


async def test_a_rejected_message_is_never_acknowledged_by_a_plain_app(
    python: Path, installed: Path, tmp_path: Path
) -> None:
    """A hand-wired app, whose trigger completes what returns: a good message returns; one without an id is raised, or
    dead-lettered where there is a settlement."""
    (tmp_path / "function_app.py").write_text(APP + SETTLING)
    (tmp_path / installed.name).symlink_to(installed)  # ahead of the checkout, which provides the test driver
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
