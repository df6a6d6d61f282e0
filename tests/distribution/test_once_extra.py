"""An app that uses only `once` needs only the `once` extra, and leaves every other SDK alone."""

import asyncio
import json
import re
import shutil
import subprocess
import sys
import sysconfig
from contextlib import AsyncExitStack
from importlib import metadata, util

import aiohttp
import pytest
from packaging.requirements import Requirement

from local.stack.azurite import start_azurite
from local.stack.launcher import Launcher

from .conftest import APPS, ROOT, run

GUIDE = re.search(r"(?s)```python\n(.*?)```", (ROOT / "docs/once.md").read_text())[1]
UNUSED = ("azure.cosmos", "azure.servicebus", "azure.eventhub", "grpc", "azurefunctions")
EXTENSION = "import azurefunctions.extensions.bindings.servicebus\n"
if not util.find_spec("azurefunctions.extensions.bindings"):  # Only `make test-oldest` installs it.
    EXTENSION = "from azurefunctions.extensions.base import InConverter\n"
    EXTENSION += "class Converter(InConverter, binding='serviceBusClient'): ...\n"
EVERYTHING = sysconfig.get_path("purelib")


def required_by(distribution, extra=""):
    """Yield the names of the packages that pip installs with it."""
    for each in map(Requirement, distribution.requires or ()):
        if not each.marker or each.marker.evaluate({"extra": extra}):
            yield each.name
            for nested in ("", *each.extras):
                yield from required_by(metadata.distribution(each.name), nested)


@pytest.fixture(scope="module")
def only_once(installed, tmp_path_factory):
    """Return a folder with the packages of the wheel's `once` extra. To avoid downloads, it links installed files."""
    folder = tmp_path_factory.mktemp("once")
    [wheel] = metadata.distributions(path=[str(installed.parent)])
    files = {file for name in set(required_by(wheel, "once")) for file in metadata.files(name)}
    for file in files:
        if file.parts[0] != ".." and not (folder / file).exists():
            (folder / file).parent.mkdir(parents=True, exist_ok=True)
            (folder / file).symlink_to(file.locate())
    return folder


async def test_the_guides_app_runs_with_the_extra_alone_and_imports_no_other_sdk(python, only_once, tmp_path):
    (tmp_path / "function_app.py").write_text(GUIDE)
    driver = shutil.copy(APPS / "guide_driver.py", tmp_path)
    async with AsyncExitStack() as exits:
        session = await exits.enter_async_context(aiohttp.ClientSession())
        azurite = await start_azurite(Launcher(exits, session, tmp_path), (0, 0, 0))
        for packages in (only_once, EVERYTHING):
            settings = {"PYTHONPATH": str(packages), "AzureWebJobsStorage": azurite.connection_string}
            output = await asyncio.to_thread(run, python, driver, env=settings)
            assert output.count("Mailed invoice") == 2, "once with Azurite, and once with the harness"
            assert "parked" in output
            modules = json.loads(output.splitlines()[-1])
            assert [name for name in modules["all"] if name.startswith(UNUSED)] == []
            late = [name for name in modules["late"] if name.partition(".")[0] not in sys.stdlib_module_names]
            # Late imports block an event loop. These two packages have a few small ones of their own.
            assert [name for name in late if not name.startswith(("azure.core.", "opentelemetry.context."))] == []


@pytest.mark.parametrize("program", [EXTENSION + GUIDE, GUIDE + EXTENSION], ids=["before", "after"])
def test_microsofts_service_bus_extension_can_be_imported_too(python, tmp_path, program):
    program += "print(*(each.get_function_name() for each in app.get_functions()))"
    assert "send_invoice" in run(python, "-c", program, cwd=tmp_path, env={"PYTHONPATH": EVERYTHING})


@pytest.mark.parametrize(
    "declaration",
    [
        'IdempotentApp(database="d").container("c", partition_key="/id")',
        "async def f(message: dict, work): ...\n"
        'app.on_queue("q", container=app.table("Rows", partition_key="/p"), partition="p")(f)',
    ],
    ids=["Cosmos DB", "Service Bus"],
)
def test_a_declaration_that_needs_more_names_the_extra(python, only_once, tmp_path, declaration):
    command, settings = [python, "-c", GUIDE + declaration], {"PYTHONPATH": str(only_once)}
    ran = subprocess.run(command, cwd=tmp_path, env=settings, capture_output=True, text=True)  # noqa: S603
    assert re.search(r"DeclarationError: No module named .* replace \[once\] with \[app\]\.\n\Z", ran.stderr)
