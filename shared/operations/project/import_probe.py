"""A script that imports an app as if some distributions were not installed. It uses only the standard library.

`python -S import_probe.py REQUEST RESULT` reads the JSON file REQUEST and writes RESULT; see `requirements.py`.
"""

import inspect
import json
import os
import site
import sys
from collections.abc import Collection, Iterator, Sequence
from email.message import Message
from email.parser import HeaderParser
from functools import cache
from importlib import import_module, metadata
from importlib.machinery import ModuleSpec, PathFinder
from pathlib import Path
from types import ModuleType

MODULE = "module"
METADATA = "metadata"


def file_key(path: object) -> str:
    return os.path.normcase(os.path.abspath(str(path)))


def headers_of(distribution: metadata.Distribution) -> Message:
    """Return the fields of its metadata. `Distribution.metadata` would parse its whole README at each access."""
    text = distribution.read_text("METADATA") or distribution.read_text("PKG-INFO") or distribution.read_text("")
    return _parse_headers((text or "").partition("\n\n")[0])


@cache
def _parse_headers(text: str) -> Message:
    return HeaderParser().parsestr(text)


def metadata_key(distribution: metadata.Distribution) -> str:
    """Tell a distribution from its copies in other folders."""
    return file_key(distribution.locate_file(f"{headers_of(distribution).get('Name')}.dist-info"))


class _Finder:
    """Replaces `PathFinder`. It hides files, so a namespace package's other parts and the app's own modules remain."""

    def __init__(self, hidden: Collection[str]) -> None:
        self._hidden = hidden
        self.not_found: list[tuple[str, str]] = []

    def find_spec(
        self, name: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        spec = PathFinder.find_spec(name, path, target)
        if self._is_hidden(spec):
            others = [
                folder for folder in path or sys.path if not self._is_hidden(PathFinder.find_spec(name, [folder]))
            ]
            spec = PathFinder.find_spec(name, others, target)
        if not spec:
            self.not_found.append((MODULE, name))
        return spec

    def find_distributions(self, context: metadata.DistributionFinder.Context) -> Iterator[metadata.Distribution]:
        """Hide the metadata too. Otherwise a library would try to load the plug-ins of hidden distributions."""
        for distribution in PathFinder.find_distributions(context):
            key = metadata_key(distribution)
            if key not in self._hidden:
                yield distribution
            elif context.name:
                self.not_found.append((METADATA, key))

    def invalidate_caches(self) -> None:
        PathFinder.invalidate_caches()

    def _is_hidden(self, spec: ModuleSpec | None) -> bool:
        return spec is not None and file_key(spec.origin) in self._hidden


def _start_site(hidden: Collection[str]) -> None:
    """Do what `-S` has postponed, but skip the hidden .pth files, with which editable installs add import hooks."""
    add_package = site.addpackage

    def add_unless_hidden(sitedir: str, name: str, known_paths: set[str] | None) -> None:
        if file_key(Path(sitedir, name)) not in hidden:
            add_package(sitedir, name, known_paths)

    site.addpackage = add_unless_hidden  # type: ignore[assignment]
    site.main()


def _module_files() -> dict[str, str]:
    """A plain `getattr` would load a lazy module."""
    files = {name: inspect.getattr_static(module, "__file__", None) for name, module in sys.modules.copy().items()}
    return {name: file for name, file in files.items() if isinstance(file, str)}


def main() -> None:
    request_file, result_file = map(Path, sys.argv[1:])
    request = json.loads(request_file.read_bytes())
    hidden = set(request["hidden"])

    _start_site(hidden)
    finder = _Finder(hidden)
    sys.path[:] = [folder for folder in request["path"] if file_key(folder) not in hidden]
    sys.meta_path[sys.meta_path.index(PathFinder)] = finder

    failure = None
    try:
        import_module(request["module"])
    except BaseException as error:  # noqa: BLE001 - An app may also call sys.exit().
        failure = type(error).__name__  # The error's text could hold a secret.

    result = {"error": failure, "not_found": finder.not_found, "files": _module_files()}
    result_file.write_text(json.dumps(result), "utf-8")
    os._exit(0)  # Do not wait for the app's threads and exit handlers.


if __name__ == "__main__":
    main()
