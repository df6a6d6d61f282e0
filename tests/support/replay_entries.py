"""Builds the entries of files for the `replay` command."""

from datetime import UTC, datetime
from typing import Any


def dated(entry: dict[str, Any]) -> dict[str, Any]:
    """Return the entry of a message that the broker has just received. `replay` skips one that has no time."""
    return {"enqueuedAt": datetime.now(UTC).isoformat(), **entry}
