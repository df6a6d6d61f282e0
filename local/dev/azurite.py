"""Finds Azurite, and installs the pinned version into the user's cache on first use."""

import hashlib
import os
import shutil
from pathlib import Path

import platformdirs

from ..stack import PartFailed
from ..stack.azurite import PROGRAM
from ..stack.following import show
from ..stack.processes import output_of
from .locks import exclusive

MANIFESTS = Path(__file__).parents[1] / "azurite"
OLDEST_NODE = 20
VERSION_SECONDS = 30.0
INSTALL_SECONDS = 600.0
_NEEDS_NODE = f"Azurite needs Node {OLDEST_NODE} or newer, with npm, from https://nodejs.org"


def cache_folder() -> Path:
    """Where the pinned version is installed. Another lock file gets another folder."""
    digest = hashlib.sha256((MANIFESTS / "package-lock.json").read_bytes()).hexdigest()[:12]
    return _user_cache() / f"azurite-{digest}"


async def azurite_program() -> Path:
    """The script that starts Azurite. Raises PartFailed if Node is missing or the installation fails."""
    await _choose_node()
    if PROGRAM.exists():
        return PROGRAM
    folder = cache_folder()
    stamp = folder / "node_modules/.ready"  # written last, so an interrupted installation is repeated
    if not stamp.exists():
        with exclusive(folder, "Another command is installing Azurite. Try again when it has finished."):
            show(f"Installing Azurite into {folder} (first use only) ...")
            for name in ("package.json", "package-lock.json"):
                shutil.copyfile(MANIFESTS / name, folder / name)
            flags = ("--ignore-scripts", "--prefer-offline", "--no-audit", "--no-fund", "--loglevel=error")
            await output_of("Installing Azurite", (_find("npm"), "ci", *flags), folder, INSTALL_SECONDS)
            stamp.touch()
    return folder / PROGRAM.relative_to(MANIFESTS)


def _user_cache() -> Path:
    return platformdirs.user_cache_path("idempotent-consumers")


async def _choose_node() -> None:
    """Put the Node that make has downloaded on the PATH, unless the machine has a suitable one."""
    downloaded = _user_cache() / "nodejs/bin"
    if not (downloaded / "node").exists():
        await _check_node()
        return

    try:
        await _check_node()
        _find("npm")
    except PartFailed:
        os.environ["PATH"] = os.pathsep.join((str(downloaded), *os.get_exec_path()))


async def _check_node() -> None:
    version = (await output_of("Running node", (_find("node"), "--version"), MANIFESTS, VERSION_SECONDS)).strip()
    if int(version.removeprefix("v").partition(".")[0]) < OLDEST_NODE:
        raise PartFailed(f"Node {version} is too old. {_NEEDS_NODE}")


def _find(program: str) -> str:
    path = shutil.which(program)
    if path is None:
        raise PartFailed(f"{program} was not found. {_NEEDS_NODE}")
    return path
