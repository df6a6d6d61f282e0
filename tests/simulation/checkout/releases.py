"""Loads the example on this version of the library, or on an earlier one from the git history."""

import subprocess
import sys
import tarfile
from importlib import import_module
from pathlib import Path
from types import ModuleType

from tests.docs.pages import ROOT, source_of

PROVIDERS = {
    "keys and look-up": (),
    "only keys": ("look_up=",),
    "only look-up": ("keys_honoured_for=",),
    "neither": ("look_up=", "keys_honoured_for="),
}
"""What a provider offers, and the options that the example's effect then lacks."""
EARLIER_PACKAGE = "earlier_release"


class Release:
    def __init__(self, package, provider):
        self.package = package
        self.library = import_module(package)

        lines = source_of("examples/checkout.py").splitlines()
        source = "\n".join(line for line in lines if not line.strip().startswith(PROVIDERS[provider]))
        self.example = sys.modules[f"checkout_on_{package}"] = ModuleType(f"checkout_on_{package}")
        exec(source.replace("idempotent_consumers", package), vars(self.example))  # noqa: S102

    def module(self, name):
        return import_module(f"{self.package}.{name}")


def is_in_history(commit):
    found = subprocess.run(["git", "cat-file", "-e", commit], cwd=ROOT, capture_output=True, check=False)  # noqa: S603, S607
    return found.returncode == 0


def unpack(commit, folder):
    """Make that commit's library importable as `EARLIER_PACKAGE`."""
    archive = Path(folder, "release.tar")
    command = ["git", "archive", "--output", archive, "--prefix", f"{EARLIER_PACKAGE}/", f"{commit}:shared"]
    subprocess.run(command, cwd=ROOT, check=True)  # noqa: S603
    with tarfile.open(archive) as files:
        files.extractall(folder, filter="data")
    sys.path.append(str(folder))
