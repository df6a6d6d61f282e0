"""Reads the repository's Bicep files and topology.json for the tests."""

import json
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import Any

from .bicep import BicepFile, Expression, Value, read

ROOT = Path(__file__).parents[2]
INFRA = ROOT / "infra"


@cache
def files() -> Mapping[str, BicepFile]:
    """Return every parsed Bicep file, keyed by its name without the suffix."""
    return {path.stem: read(path) for path in sorted(INFRA.rglob("*.bicep"))}


@cache
def topology() -> Any:
    return json.loads((ROOT / "topology.json").read_text())


def at(value: Any, path: str) -> Value:
    """Return the value at a dotted path such as `properties.disableLocalAuth`, or None if it is missing."""
    for step in path.split("."):
        value = value.get(step) if isinstance(value, Mapping) else None
    return value


def text(value: Value) -> str:
    """Return the source text of an expression, or any other value as a string."""
    return value.text if isinstance(value, Expression) else str(value)
