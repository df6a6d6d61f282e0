"""Makes a confirmation apply only to the state that the operator was shown.

Between a preview or a question and its answer, someone else can repair an item, and the item can fail again under the
same name. So each item has a version, which is remembered with the preview and compared before the change.
"""

import hashlib
import json
from collections.abc import Iterable, Mapping
from typing import Protocol

from .errors import InvalidRequest

CHANGED = "has changed since it was shown, so it was left as it is."

type Shown = Mapping[str, str]
"""The version of each item that was shown, by its place."""


class Outdated(InvalidRequest):
    """The change would differ from the one that was shown, so the operator must see it again."""


class Versioned(Protocol):
    @property
    def name(self) -> str: ...

    @property
    def place(self) -> str:
        """Identifies the item, however it was selected."""
        ...

    @property
    def version(self) -> str:
        """Changes when the item changes in a way that could change an operator's decision."""
        ...


def version_of(*state: object) -> str:
    return hashlib.sha256(json.dumps(state, sort_keys=True, default=str).encode()).hexdigest()


def versions_of(items: Iterable[Versioned]) -> dict[str, str]:
    return {item.place: item.version for item in items}


def require_as_shown(items: Iterable[Versioned], shown: Shown | None) -> None:
    """Raise `Outdated` if one of the items has changed, or was not shown at all."""
    for item in items:
        if shown is not None and shown.get(item.place) != item.version:  # Nothing is shown to a script.
            raise Outdated(CHANGED, name=item.name)
