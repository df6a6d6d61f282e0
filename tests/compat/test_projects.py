"""Tests that the project from each release's `init` works unchanged with the current library."""

import sys

import pytest

from tests.compat.record import run
from tests.compat.recorded import RELEASES, ROOT, files_of, files_under, write_files
from tests.infra.compiler import compile_bicep
from tests.infra.tree import INFRA
from tests.support.source_folders import copy_sources

WITH_INIT = [release for release in RELEASES if files_under(release, "init/")]
WITH_TEMPLATE = [release for release in RELEASES if "infra/main.bicep" in files_of(release)]
SETTINGS = {"PYTHONPATH": f"{ROOT}:infra/hooks", "PIP_NO_INDEX": "1"}


@pytest.mark.parametrize("release", WITH_INIT)
async def test_a_project_passes_its_own_tests(release, tmp_path):
    write_files(tmp_path, files_under(release, "init/"))
    assert b"2 passed" in await run(sys.executable, "-m", "pytest", cwd=tmp_path, **SETTINGS)


@pytest.mark.parametrize("release", WITH_INIT)
async def test_a_project_passes_the_topology_check_of_its_provisioning_hook(release, tmp_path):
    write_files(tmp_path, files_under(release, "init/"))
    hook = "import preprovision; preprovision.check_topology()"
    assert b"up to date" in await run(sys.executable, "-c", hook, cwd=tmp_path, **SETTINGS)


@pytest.mark.parametrize("release", WITH_TEMPLATE)
def test_a_main_template_compiles_with_the_current_modules(release, tmp_path):
    """`init --refresh` replaces the modules, but keeps a main.bicep that the team has edited."""
    copy_sources(INFRA, tmp_path / "infra")
    write_files(tmp_path, files_under(release, "init/") | {"infra/main.bicep": files_of(release)["infra/main.bicep"]})
    assert compile_bicep(tmp_path / "infra/main.bicep")["resources"]
