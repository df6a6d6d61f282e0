"""Writes a model over a stored document, without a store."""

from copy import deepcopy
from dataclasses import make_dataclass

from pydantic import create_model

from shared.idempotency.database.serialization import to_json
from shared.idempotency.documents.undeclared_fields import with_undeclared_fields


def merged(model, stored):
    """Return the document that replaces `stored`, and check that `stored` itself stays as it is."""
    original = deepcopy(stored)
    try:
        return with_undeclared_fields(model, to_json(model), stored)
    finally:
        assert stored == original


def in_model(annotation, part):
    return create_model("Document", part=(annotation, ...))(part=part)


def in_dataclass(annotation, part):
    return make_dataclass("Document", [("part", annotation)])(part)


def rewritten(annotation, stored_part, change=lambda part: None):
    """Read a stored value into a model's field, change it in place, and return what is then stored."""
    document = in_model(annotation, deepcopy(stored_part))
    change(document.part)
    return merged(document, {"part": stored_part})["part"]
