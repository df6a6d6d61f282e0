"""The interface through which documents become models. The app implements what needs pydantic."""

from typing import Any

from .partition_key import PartitionKey
from .store import Body


class Models:
    """Converts documents to models. The app extends it with what needs pydantic."""

    def read(self, model: type[Any], document: Body, key: PartitionKey | None) -> Any:  # noqa: ARG002
        """Return the instance for a document. Raises `ValueError` if that does not fit."""
        return model.model_validate(document)

    def check(self, model: object, written: Any, stored: Body | None = None, key: PartitionKey | None = None) -> None:
        """Raise `LikelyMistake` if `read` would not restore the model from `written`, which replaces `stored`."""

    def id_of(self, model: type[Any], id: str, fields: Body | None = None) -> str:  # noqa: ARG002
        """Return the id under which the model writes a document that has this id, and possibly these other fields."""
        return id
