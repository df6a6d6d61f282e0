"""Copies a document for the handler that reads it, and from the handler that writes it."""

from contextlib import suppress
from datetime import datetime
from gc import is_tracked
from typing import Any

from ..database.flattening import are_many_dicts
from ..database.ids import document_id
from ..database.serialization import SCALARS, Check, to_json
from ..database.store import TTL, Body
from ..errors import Unstorable
from ..markers.marker import FIELD
from .inherited_ttl import drop_inherited_ttl, with_ttl_tied_to_id
from .models.classes import members_of, unwrapped


def body_of(document: object, check_model: Check | None) -> tuple[str, dict[str, Any]]:
    """The id and a deep copy as JSON: what a handler changes after staging it is not committed."""
    body = to_json(document, check_model)
    if not isinstance(body, dict):
        raise TypeError(f"A document is a dict, a dataclass or a pydantic model, not {type(document).__name__}.")
    if FIELD in body:
        raise Unstorable(f"Field {FIELD!r} of a document belongs to the library. Rename your field.")
    id = document_id(body.get("id"))

    if TTL in body:
        drop_inherited_ttl(document, body)
    return id, body


def keep_unchanged_times(model: object, written: dict[str, Any], stored: Body) -> None:
    """Give each time that the handler has not changed its stored text, by which filters and queries know it."""
    changed = [name for name, old in stored.items() if type(old) in (str, dict) and written.get(name, old) != old]
    members = members_of(unwrapped(model), written) if changed else {}

    for name in changed:
        old = stored[name]
        if isinstance(old, dict) and isinstance(written[name], dict):
            keep_unchanged_times(members.get(name), written[name], old)
        elif isinstance(old, str) and isinstance(members.get(name), datetime):
            with suppress(ValueError):
                if to_json(datetime.fromisoformat(old)) == written[name]:
                    written[name] = old


def handlers_copy(body: Body) -> dict[str, Any]:
    """The handler's own deep copy of a document."""
    fields = dict(body)
    fields.pop(FIELD, None)
    return with_ttl_tied_to_id(_copy_of_json(fields))


def _copy_of_json(value: Any) -> Any:
    """Like `to_json`, but faster for a value that has been converted before.

    The garbage collector tracks every dict that holds a list or a dict, so an untracked one needs only a shallow copy.
    Python 3.14 tracks all dicts, which makes this slower, and no less correct.
    """
    if type(value) is dict:
        copy = value.copy()
        if is_tracked(value):
            for name, item in value.items():
                if type(item) not in SCALARS:
                    copy[name] = _copy_of_json(item)
        return copy

    if type(value) is not list:
        return to_json(value)
    if are_many_dicts(value) and not any(map(is_tracked, value)):
        return list(map(dict.copy, value))
    return [item if type(item) in SCALARS else _copy_of_json(item) for item in value]
