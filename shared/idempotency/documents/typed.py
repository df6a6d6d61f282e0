"""Reads documents into the app's models, and remembers each read's id and class for the writes that follow.

A model can spell an id in its own way: `id: UUID` writes capitals in lower case. The handler would then read one
document and write another. So a read that finds nothing tries the model's spelling, and an update that would still
reach another document is refused. It is not redirected, because a handler that moves a document would then lose it.
"""

from collections.abc import Callable, Iterable
from typing import Any, Protocol, Self

from ..database.model_conversion import Models
from ..database.partition_key import PartitionKey
from ..database.store import Body
from ..diagnostics.mistakes import LikelyMistake
from .inherited_ttl import tie_to_model
from .models.classes import describe, is_model_class
from .models.hints import parts_of

_KEEP_OR_MOVE = "Declare the id as a plain str, or move the document to the new id with `create` and `delete`."
_READ_AS_MODEL = "Read it with `work.get(id, Model)`, which also tries the model's spelling."


class Model(Protocol):
    """A pydantic model. The core does not import pydantic."""

    @classmethod
    def model_validate(cls, document: Any, /) -> Self: ...


def check_class(model: object) -> None:
    if not (isinstance(model, type) and hasattr(model, "model_validate")):
        raise TypeError(
            "The argument after the id or the filter must be a pydantic model's class. "
            "For a default, write `or` and the default after the call."
        )


def check_stored_names(model: type, paths: Iterable[str]) -> None:
    """Raise `LikelyMistake` if a filter names an attribute that is stored under another name. It would find nothing."""
    for path in paths:
        classes = [model]
        for name in path.split("."):
            fields = [field for kind in classes if is_model_class(kind) for field in describe(kind).fields]
            stored = [field for field in fields if field.name == name]
            if not stored and (renamed := next((field for field in fields if field.attribute == name), None)):
                raise LikelyMistake(f"`find` compares stored fields, so write {renamed.name!r} instead of {name!r}.")
            classes = [part for field in stored for part in parts_of(field.hint) if isinstance(part, type)]


class TypedReads:
    """What one run has read into models."""

    def __init__(self, key: PartitionKey) -> None:
        self.models = Models()
        self._key = key
        self.classes: dict[str, set[type]] = {}
        """The classes into which the handler has read each document."""
        self.spellings: dict[str, str] = {}
        """For an id that has no document, the model's spelling of it, which was read instead."""
        self._origins: dict[str, set[str]] = {}
        """For an id that a model writes, the other ids that the handler has read and that become this one."""
        self._examined: dict[type, set[str]] = {}
        """The read ids that `_origins` covers, for each class that was written."""

    def read(self, model: type[Model], document: dict[str, Any]) -> object:
        id = document["id"]
        instance = self.models.read(model, document, self._key)
        tie_to_model(instance, document)

        self.classes.setdefault(id, set()).add(model)
        for examined in self._examined.values():
            examined.discard(id)
        return instance

    def check_id(self, kind: type, written: Body, seen: set[str], current: Callable[[str], Body | None]) -> None:
        """Raise `LikelyMistake` if this write is an update of a document that the handler has read under another id.

        A document that was read as a dict counts as one of the written class, since the handler may have converted it.
        """
        id = written["id"]
        examined = self._examined.setdefault(kind, set())
        for read in seen - examined - {id}:
            examined.add(read)
            for model in self.classes.get(read, (kind,)):
                if (spelling := self.models.id_of(model, read, current(read) or written)) != read:
                    self._origins.setdefault(spelling, set()).add(read)

        for read in self._origins.get(id, ()):
            if id not in seen or current(read):
                raise LikelyMistake(
                    f"The handler read document {read!r}, but its model writes that id as {id!r}, which is another "
                    f"document. {_KEEP_OR_MOVE if current(read) else _READ_AS_MODEL}"
                )
