"""Makes `shared` importable under its installed name, so that examples run in this repository without the wheel.

Both names give the same module objects: there is one copy of each class.
"""

import sys
from importlib import import_module
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec
from importlib.util import find_spec
from types import ModuleType

import shared


def _source(name: str) -> str:
    return shared.__name__ + name.removeprefix(__name__)


class _Alias(MetaPathFinder, Loader):
    def find_spec(self, name: str, _path: object = None, _target: object = None) -> ModuleSpec | None:
        return ModuleSpec(name, self) if name.startswith(f"{__name__}.") and find_spec(_source(name)) else None

    def exec_module(self, module: ModuleType) -> None:
        sys.modules[module.__name__] = import_module(_source(module.__name__))


sys.meta_path.insert(0, _Alias())
sys.modules[__name__] = shared
