"""Each way to build the package locally ships compiled files that Python still uses after a zip."""

import compileall
import os
import re
import shutil
import subprocess
import sys
import time
import zipfile
from importlib import import_module
from pathlib import Path
from py_compile import PycInvalidationMode

import pytest

from tests.distribution.user import User, blocks
from tests.support.time_zones import CALIFORNIA, INDIA, in_time_zone

from .conftest import VERSION
from .package import LIBRARIES, core_tools_ignores, kept
from .test_hooks import run_hook, write_wheel

APP = {
    "function_app.py": "import demo, shop.orders, blueprints.refunds\n",
    "shop/__init__.py": "",
    "shop/orders.py": "",
    "blueprints/refunds.py": "",  # The folder has no __init__.py.
}
OTHER_FILES = {
    "requirements.txt": "--no-index\n--find-links .\ndemo\n",
    ".funcignore": "# The shop is deployed.\n.venv\nvenv\n",
    ".venv/template.py": "{% does not compile %}",
    "venv/lib/site-packages/template.py": "{% does not compile %}",
}


def follow_the_manual():
    """Run the recipe. Its PATH has no plain `pip` or `python`, because they may belong to another version."""
    [recipe] = blocks("deploying.md", "Deployment problems")
    for name, line in {"python3.13": f'exec "{sys.executable}" "$@"', "func": 'echo "$@"'}.items():
        Path("bin", name).write_text(f"#!/bin/sh\n{line}\n")
        Path("bin", name).chmod(0o755)
    for name in ("rm", "date"):
        Path("bin", name).symlink_to(shutil.which(name))

    environment = {"PATH": str(Path("bin").resolve()), "PIP_DISABLE_PIP_VERSION_CHECK": "1"}
    output = User(Path.cwd(), {}, {}).start("\n".join(recipe), environment)
    assert output.endswith("azure functionapp publish <app name> --python --no-build\n")


def run_the_hook():
    result = run_hook("prepackage")
    assert result.returncode == 0, result.stderr


def deploy(project, target):
    """Zip the project in one time zone, and unzip it in another. A zip stores local times without their zone."""
    ignores = core_tools_ignores((project / ".funcignore").read_text().splitlines())
    package = target.with_suffix(".zip")
    with in_time_zone(INDIA), zipfile.ZipFile(package, "w") as archive:
        for name in kept(ignores, project):
            if not name.startswith(("bin/", "infra/")):
                archive.write(project / name, name)

    with in_time_zone(CALIFORNIA), zipfile.ZipFile(package) as archive:
        for entry in archive.infolist():
            modified = time.mktime((*entry.date_time, 0, 0, -1))
            os.utime(archive.extract(entry, target), (modified, modified))


def files_that_python_loads(folder):
    """Import the app as on a read-only mount, and return the names of the files that its code comes from."""
    command = [sys.executable, "-B", "-S", "-v", "-c", "import function_app"]
    environment = {"PYTHONPATH": str(folder / LIBRARIES)}
    ran = subprocess.run(command, cwd=folder, env=environment, check=True, capture_output=True, text=True)  # noqa: S603
    paths = map(Path, re.findall(r"(?m)^# code object from '?(.*?)'?$", ran.stderr))
    return {path.name for path in paths if path.is_relative_to(folder.resolve())}


@pytest.mark.parametrize("build", [follow_the_manual, run_the_hook])
def test_a_deployed_app_compiles_nothing(project, tmp_path, build):
    write_wheel(1, "any")
    User(project, {}, {}).save(APP | OTHER_FILES)
    for name in APP:  # Local runs leave files that are checked by their sources' times.
        compileall.compile_file(name, quiet=1, invalidation_mode=PycInvalidationMode.TIMESTAMP)

    build()
    deploy(project, tmp_path / "deployed")

    modules = ("function_app", "demo", "__init__", "orders", "refunds")
    compiled = {f"{module}.cpython-{VERSION.replace('.', '')}.pyc" for module in modules}
    assert files_that_python_loads(tmp_path / "deployed") == compiled


@pytest.mark.parametrize(
    ("broken", "stops"), [("function_app.py", True), ("shop/orders.py", True), ("templates/page.py", False)]
)
def test_the_hook_stops_at_a_syntax_error_unless_its_folder_is_no_package(project, broken, stops):
    User(project, {}, {}).save(APP | {broken: "{% does not compile %}"})
    assert import_module("prepackage").compile_app() is not stops
