"""The VS Code configuration that attaches to `dev --debug`. An existing launch.json is read, but never changed."""

import json
from pathlib import Path

import json5

LAUNCH_FILE = ".vscode/launch.json"
_PORT = 9091
_MAX_CHARACTERS = 200_000
_CONFIGURATION = {
    "name": "Attach to dev --debug",
    "type": "debugpy",
    "request": "attach",
    "connect": {"host": "127.0.0.1", "port": _PORT},
}


def launch_file(folder: Path) -> dict[str, str]:
    """Return launch.json by its path, unless something other than a folder has the name .vscode."""
    editor = (folder / LAUNCH_FILE).parent
    if editor.exists(follow_symlinks=False) and not editor.is_dir():
        return {}
    return {LAUNCH_FILE: json.dumps({"version": "0.2.0", "configurations": [_CONFIGURATION]}, indent=2) + "\n"}


def has_configuration(folder: Path) -> bool:
    """Return whether the project's launch.json can attach to `dev --debug`. One that cannot be read cannot."""
    try:
        text = (folder / LAUNCH_FILE).read_text("utf-8-sig")
        return len(text) <= _MAX_CHARACTERS and any(map(_attaches, json5.loads(text)["configurations"]))
    except (OSError, ValueError, LookupError, TypeError, RecursionError):
        return False


def launch_step(program: str) -> str:
    return (
        f'To attach to `{program} dev --debug`, add to "configurations" in {LAUNCH_FILE}: {json.dumps(_CONFIGURATION)}'
    )


def _attaches(configuration: object) -> bool:
    """The Azure Functions extension's configuration has the same port, but its task would also start `func`."""
    match configuration:
        case {"preLaunchTask": _}:
            return False
        case {"type": "debugpy" | "python", "request": "attach", "connect": {"port": port}}:
            return str(port) == str(_PORT)
        case {"type": "debugpy" | "python", "request": "attach", "port": port}:
            return str(port) == str(_PORT)
    return False
