"""Keeps the markers of earlier entities that had the same id, so that copies of their messages are still duplicates.

They travel inside the current marker, because a container that is partitioned by id has one document in a commit.
"""

import json
from collections.abc import Mapping
from datetime import datetime, timedelta
from typing import Any

from ..database.store import Body, Document
from ..diagnostics.mistakes import LikelyMistake
from .marker import FIELD, REFERENCES
from .tombstones import EARLIER, TOMBSTONE, Recreate, marker_field, recreate, retention_of

EXPIRES_AT = "expiresAt"
"""The field of an earlier marker that says until when it counts."""
MAX_BYTES = 128 * 1024
"""The limit for the JSON of one document's earlier markers. It leaves most of a table row's 480 KiB to the entity."""


def earlier_markers(body: Body, now: datetime) -> list[Mapping[str, Any]]:
    """Return the stored form of a document's earlier markers that have not expired, newest first."""
    markers = marker_field(body).get(EARLIER, ())
    return [marker for marker in markers if datetime.fromisoformat(marker[EXPIRES_AT]) > now]


def reuse_id(tombstone: Document, entity: Body, now: datetime) -> Recreate:
    """Return the write that replaces a tombstone with an entity that has a marker of its own.

    The tombstone's marker is kept for one more retention window, which is at least as long as the tombstone would last.
    Raises `LikelyMistake` if there is no room for it.
    """
    if not marker_field(tombstone.body):
        return recreate(tombstone, entity)  # A latest state's tombstone has no marker to keep.

    left_out = (TOMBSTONE, EARLIER, REFERENCES)  # References would take the room of markers, which prevent duplicates.
    last = {name: value for name, value in marker_field(tombstone.body).items() if name not in left_out}
    last[EXPIRES_AT] = (now + timedelta(seconds=retention_of(last))).isoformat()

    earlier = [last, *earlier_markers(tombstone.body, now)]
    _check_size(earlier, entity[FIELD]["consumer"])
    return recreate(tombstone, {**entity, FIELD: {**entity[FIELD], EARLIER: earlier}})


def _check_size(markers: list[Mapping[str, Any]], consumer: str) -> None:
    if sum(len(json.dumps(marker, separators=(",", ":"))) for marker in markers) > MAX_BYTES:
        raise LikelyMistake(
            f"{consumer} reuses an entity's id so often that its earlier markers exceed {MAX_BYTES // 1024} KiB. "
            "Without the oldest, a copy of their messages would be processed again. Remove entity_id= to store "
            "separate markers, give each entity its own id, or return a smaller result from the handler."
        )
