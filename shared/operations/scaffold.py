"""Creates a function app project for the `init` command, or adds the missing files to an existing project."""

import json
import re
import sys
from collections.abc import Iterator, Mapping
from importlib import metadata
from pathlib import Path
from string import Template
from typing import Any

from .errors import InvalidRequest

APP_FILE = "function_app.py"
_DISTRIBUTION = "idempotent-consumers"
_STARTER = Path(__file__).with_name("starter")
_PACKAGE = Path(__file__).resolve().parents[1]
_DEPLOYMENT = _PACKAGE if (_PACKAGE / "infra").is_dir() else _PACKAGE.parent
"""The folder that contains infra/, azure.yaml and host.json.

This is the package's folder if it was installed from a wheel, and the repository root in a git checkout.
"""
_EXAMPLE = (APP_FILE, "test_function_app.py", "order.json", "README.md", "pytest.ini")
_PYTEST_CONFIGURATION = ("pyproject.toml", "setup.cfg", "tox.ini")
"""Files that may hold a project's pytest settings. If one exists, no pytest.ini is created: it would override them."""
_PRIVATE_FOLDERS = (".azure", ".idempotent-consumers")
_LONGEST_NAME = 63
"""The maximum length of an azd project name."""


def project_name(folder: Path) -> str:
    """The folder's name in a form that both azd and Cosmos DB accept."""
    name = "-".join(re.findall(r"[a-z0-9]+", folder.resolve().name.lower()))[:_LONGEST_NAME].rstrip("-")
    return name if len(name) > 1 else "app"


def package_source(given: str | None = None) -> str:
    """The URL from which pip can install this package: `given`, or where it was installed from."""
    if given:
        if re.fullmatch(r"[a-z+]+://\S+", given):
            return given
        if not Path(given).exists():
            raise InvalidRequest(f"--source {given} is neither a URL nor an existing wheel or folder.")
        return Path(given).resolve().as_uri()
    if _DEPLOYMENT != _PACKAGE:
        return _DEPLOYMENT.as_uri()
    return source_from(metadata.distribution(_DISTRIBUTION).read_text("direct_url.json"))


def source_from(direct_url: str | None) -> str:
    """Convert pip's direct_url.json (PEP 610) to an installable URL. A git URL is pinned to the installed commit."""
    # Do not fall back to the package name, because pip could then install an unrelated package from PyPI.
    if not direct_url:
        raise InvalidRequest(f"pip did not record where {_DISTRIBUTION} came from. Pass --source WHEEL or a git+ URL.")
    record = json.loads(direct_url)
    url: str = record["url"]
    if vcs := record.get("vcs_info"):
        url = f"{vcs['vcs']}+{url}@{vcs['commit_id']}"
    return f"{url}#subdirectory={record['subdirectory']}" if record.get("subdirectory") else url


def project_files(folder: Path, source: str) -> dict[str, str]:
    """Return the text of each project file except topology.json, keyed by relative path.

    The example files are left out if the folder already has its own function_app.py.
    """
    name = project_name(folder)
    names = ["requirements.txt", "requirements-dev.txt", ".gitignore", ".funcignore", *_EXAMPLE]
    templates = {each: (_STARTER / f"{each.removeprefix('.')}.template").read_text("utf-8") for each in names}
    files = {each: Template(text).substitute(name=name, source=source) for each, text in templates.items()}
    if any((folder / each).exists() for each in _PYTEST_CONFIGURATION):
        del files["pytest.ini"]
    if (folder / APP_FILE).exists() and _read(folder / APP_FILE) != files[APP_FILE]:
        files = {each: text for each, text in files.items() if each not in _EXAMPLE}
    files[".python-version"] = f"{sys.version_info.major}.{sys.version_info.minor}\n"
    for path in (_DEPLOYMENT / "host.json", _DEPLOYMENT / "azure.yaml", *sorted((_DEPLOYMENT / "infra").rglob("*"))):
        if not path.is_dir() and path.parent.name != "__pycache__" and not path.name.startswith("."):
            files[path.relative_to(_DEPLOYMENT).as_posix()] = path.read_text("utf-8")
    files["azure.yaml"] = re.sub(r"(?m)^name: .*", f'name: "{name}"', files["azure.yaml"])
    return files


def write_missing(folder: Path, files: Mapping[str, str]) -> list[str]:
    """Write the files that do not exist, and return their names."""
    for parent in {parent for name in files for parent in (folder / name).parents}:
        if parent.exists() and not parent.is_dir():
            raise InvalidRequest(f"{parent} is a file, but the project needs a folder there. Nothing was written.")
    created = []
    for name, text in files.items():
        path = folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        try:
            path.touch(0o777 if path.suffix == ".sh" else 0o666, exist_ok=False)
        except FileExistsError:
            continue
        try:
            path.write_bytes(text.encode())
        except BaseException:
            path.unlink()  # otherwise the next run would keep the truncated file
            raise
        created.append(name)
    return created


def manual_steps(folder: Path, files: Mapping[str, str]) -> Iterator[str]:
    """Yield the edits that the user must make by hand, because existing files are never overwritten."""
    own = {name: found for name, text in files.items() if (found := _read(folder / name)) != text}
    for name in sorted(own.keys() & {"requirements.txt", "requirements-dev.txt"}):
        for line, package in re.findall(r"(?m)^(([a-z][a-z-]+).*)", files[name]):
            if package not in own[name].lower().replace("_", "-"):
                yield f"Add to {name}: {line}"
    for name in sorted(own.keys() & {".gitignore", ".funcignore"}):
        listed = {line.strip("/*") for line in own[name].split()}
        if missing := [each for each in _PRIVATE_FOLDERS if each not in listed]:
            yield f"Add to {name}: {', '.join(missing)}"
        if name == ".funcignore" and ".python_packages" in listed:
            yield "Remove .python_packages from .funcignore: the package hook installs the dependencies there."
    if "host.json" in own:
        yield from _host_steps(own["host.json"], files["host.json"])
    if "azure.yaml" in own and "infra/hooks/" not in own["azure.yaml"]:
        yield f"azure.yaml does not run infra/hooks. Compare it with {_DEPLOYMENT / 'azure.yaml'}."
    if changed := [name for name in own if name.startswith("infra/")]:
        yield f"These differ from the templates in {_DEPLOYMENT}: {', '.join(changed)}."


def _host_steps(own: str, recommended: str) -> Iterator[str]:
    try:
        settings = dict(_leaves(json.loads(own)))
    except ValueError:  # The Functions host accepts comments in host.json, but `json.loads` does not.
        yield f"Compare host.json with {_DEPLOYMENT / 'host.json'}."
        return
    differing = [f"{name}={value}" for name, value in _leaves(json.loads(recommended)) if settings.get(name) != value]
    if differing:
        yield f"Recommended for host.json: {', '.join(differing)}."


def _leaves(value: Any, *path: str) -> Iterator[tuple[str, str]]:
    if isinstance(value, dict):
        for key, inner in value.items():
            yield from _leaves(inner, *path, key)
    else:
        yield ".".join(path), json.dumps(value)


def _read(path: Path) -> str:
    """Read a text file, or return "" if it is missing. Accepts UTF-16, which `>` writes in Windows PowerShell."""
    content = path.read_bytes() if path.is_file() else b""
    return content.decode(json.detect_encoding(content), "replace").replace("\r\n", "\n")
