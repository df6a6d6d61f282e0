"""Tests every form of importing a released path, under both of the package's names, in a clone's deployed files."""

import json
import subprocess
import sys
import zipfile

import pytest

from shared.compat.aliases import ALIASES
from tests.compat.recorded import ROOT, SNAPSHOT
from tests.infra.package import azd_ignores, kept

SAMPLE_NAMES = [
    "shared.consumers:declared",
    "shared.resources:resources",
    "shared.retail.compat:entry_point_attribute",
    "shared.retail.hand_wired:declarations_behind",
    "shared.retail.hand_wired:describe",
    "shared.retail.settings:Settings",
    "shared.settings:Settings",
    "shared.wiring:consumer",
]
FORMS = {
    "import a.b": "import {parent}.{module}; {parent}.{module}.{name}",
    "from a import b": "from {parent} import {module} as found; found.{name}",
    "from a.b import c": "from {parent}.{module} import {name}",
}


def statement(form, package, qualified):
    path, _, name = qualified.partition(":")
    parent, _, module = path.replace("shared", package, 1).rpartition(".")
    return FORMS[form].format(parent=parent, module=module, name=name.partition(".")[0] or "__name__")


@pytest.fixture(scope="module")
def deployed(tmp_path_factory):
    folder = tmp_path_factory.mktemp("deployed")
    with zipfile.ZipFile(folder / "app.zip", "w") as archive:
        for name in kept(azd_ignores((ROOT / ".funcignore").read_text().splitlines())):
            archive.write(ROOT / name, name)
        archive.extractall(folder)
    return folder


@pytest.mark.parametrize("package", ["shared", "idempotent_consumers"])
@pytest.mark.parametrize("form", FORMS)
def test_every_released_import_works_in_a_new_process(deployed, form, package):
    pinned = [name for name in json.loads(SNAPSHOT.read_text())["names"] if name.startswith("shared.")]
    names = [*SAMPLE_NAMES, *(f"shared.{path}" for path in ALIASES), *pinned]
    (deployed / "imports.py").write_text("\n".join(statement(form, package, name) for name in names))
    subprocess.run([sys.executable, "imports.py"], cwd=deployed, env={}, check=True)


def test_mypy_finds_the_samples_old_paths(tmp_path):
    program = tmp_path / "old_imports.py"
    program.write_text("\n".join(statement("from a.b import c", "shared", name) for name in SAMPLE_NAMES))
    subprocess.run([sys.executable, "-m", "mypy", program], cwd=ROOT, check=True)  # noqa: S603
