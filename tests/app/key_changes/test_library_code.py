"""The library's own source is no part of an app's digests, so a clone and a wheel agree, whatever a release edits."""

import json
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from tests.support.source_folders import copy_sources

ROOT = Path(__file__).parents[3]
DIGESTS = """
import importlib, inspect, json, pathlib, pkgutil, sys
import shared
from shared.app.key_changes.code_digest import code_digest

parts = [importlib.import_module(f"shared.{name}") for name in sys.argv[1:]]
below = [pkgutil.walk_packages(part.__path__, f"{part.__name__}.") for part in parts if hasattr(part, "__path__")]
modules = [shared, *parts, *(importlib.import_module(m.name) for found in below for m in found if "__" not in m.name)]

digests = {}
for number, module in enumerate(modules):
    own = [value for value in vars(module).values() if getattr(value, "__module__", "") == module.__name__]
    members = [name for value in own if inspect.isclass(value) for name in vars(value)]
    used = ", ".join(f"module.{name}" for name in sorted({*vars(module), *members}) if name.isidentifier())
    pathlib.Path(f"key_{number}.py").write_text(f"def key(delivery): return {used}")

    importlib.invalidate_caches()
    keys = importlib.import_module(f"key_{number}")
    keys.module = module
    digests[module.__name__] = code_digest(keys.key)
print(json.dumps(digests))
"""
OWN_CODE = {"own_module.py": "own_module", "own_package/__init__.py": "own_package"}


def library_packages():
    contracts = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["importlinter"]["contracts"]
    [layers] = [contract["layers"] for contract in contracts if contract.get("containers") == ["shared"]]
    return [name for layer in layers for part in layer.split("|") if (name := part.strip(" ()")) != "retail"]


@pytest.fixture(scope="module")
def digests(tmp_path_factory):
    """For a clone and for an installation, the digest of a function that uses every name of each module."""
    found = []
    for folder in ("clone", "site-packages"):
        root = tmp_path_factory.mktemp("app")
        package = copy_sources(ROOT / "shared", root / folder / "shared")
        for path in OWN_CODE:
            (package / path).parent.mkdir(exist_ok=True)
            (package / path).write_text("def order_of(delivery): return delivery.subject")

        script = f"import sys; sys.path[1:1] = {[str(root / folder), str(ROOT)]}\n{DIGESTS}"
        command = [sys.executable, "-c", script, *library_packages(), *OWN_CODE.values()]
        found.append(json.loads(subprocess.check_output(command, cwd=root, timeout=300)))  # noqa: S603
    return found


def test_only_the_owners_files_in_the_package_count_for_a_digest(digests):
    in_clone, installed = digests

    assert len(in_clone) > 400
    assert {name for name in in_clone if in_clone[name] != installed[name]} == {
        f"shared.{name}" for name in OWN_CODE.values()
    }
