"""What the check of the requirements refuses before a deployment. No requirement is installed here."""

import json
import os
import subprocess
import sys
from importlib.util import module_from_spec, spec_from_file_location

import pytest

from shared.operations.project import readiness, requirements


@pytest.mark.parametrize(
    ("deployment", "is_checked"), [(None, True), ({}, True), ({"checkRequirements": False}, False)]
)
def test_only_topology_json_can_turn_the_check_off(tmp_path, monkeypatch, deployment, is_checked):
    monkeypatch.setattr(readiness, "requirement_problems", lambda _: ["A package is missing."])
    if deployment is not None:
        (tmp_path / "topology.json").write_text(json.dumps({"deployment": deployment}))

    assert bool(readiness.requirement_errors(tmp_path)) is is_checked


@pytest.mark.parametrize(
    ("name", "deployed", "is_refused"),
    [
        ("wire", {}, False),
        ("wire", {"wire.py": "VERSION = 1"}, False),
        ("wire", {"wire/part.py": ""}, False),
        ("wire", {"wire.py": "VERSION = 2"}, True),
        ("mailbox", {}, True),
    ],
    ids=["unique", "its own copy", "a namespace package", "another module", "the standard library"],
)
def test_a_module_is_refused_only_if_azure_could_import_another(tmp_path, monkeypatch, name, deployed, is_refused):
    """The two versions have the same size and time, as files do that an archive has restored."""
    own = tmp_path / f"{name}.py"
    packages = tmp_path / "packages"
    for file, text in {own: "VERSION = 1", **{packages / path: text for path, text in deployed.items()}}.items():
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        os.utime(file, (1e9, 1e9))
    monkeypatch.setitem(sys.modules, name, module_from_spec(spec_from_file_location(name, own)))

    assert any(requirements._shadowed_modules(tmp_path, packages)) is is_refused


def test_an_environment_without_pip_gets_one_for_the_check(tmp_path, monkeypatch):
    pytest.importorskip("ensurepip")
    monkeypatch.setattr(requirements, "find_spec", lambda _: None)

    python = requirements._python_with_pip(tmp_path)

    assert subprocess.run([python, "-m", "pip", "--version"], check=False).returncode == 0  # noqa: S603
