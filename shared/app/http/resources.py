"""Converts stored documents to GET responses, and PUT bodies to documents, for routes declared with `app.resource`."""

from collections.abc import Callable
from dataclasses import dataclass

from pydantic import BaseModel

from ...idempotency import Body, Json, Malformed, Rejection
from ...idempotency.database.ids import document_id
from ...idempotency.database.partition_key import PartitionKey
from ...idempotency.database.serialization import to_json
from ..handles.handles import Container
from ..messages.parsing import body_parser
from ..messages.round_trip import MODELS


def is_document_id(name: str) -> bool:
    """Return whether `name` is a valid document id that is not reserved for the library's documents."""
    try:
        return bool(document_id(name))
    except (ValueError, Rejection):
        return False


def projection(model: type[BaseModel]) -> Callable[[Body], Json]:
    """Return a function that reduces a document to the fields that `model` declares."""
    names = [field.serialization_alias or name for name, field in model.model_fields.items() if not field.exclude]
    names += [field.alias or name for name, field in model.model_computed_fields.items()]
    return lambda document: {name: document[name] for name in names if name in document}


def document_reader(model: type[BaseModel], container: Container) -> Callable[[str, bytes], Body]:
    """Return a function that takes the id from the URL and the body of a PUT, and returns the document to store."""
    return ModelReader(model, PartitionKey.parse(container.partition_key))


@dataclass(frozen=True, slots=True)
class ModelReader:
    """Reads the body of a PUT as `model`, which is then stored."""

    model: type[BaseModel]
    key: PartitionKey

    def __call__(self, name: str, body: bytes) -> Body:
        document = dict(to_json(body_parser(self.model)(body), MODELS.check))
        # If the client omitted an optional id or partition key, remove its None value so that the URL's id is used.
        own = {"id", *(level.names[0] for level in self.key.levels)}
        document = {field: value for field, value in document.items() if value is not None or field not in own}
        if document.setdefault("id", name) != name:
            raise Malformed("id: Input should equal the id in the URL")
        try:
            return self.key.fill(document, name)
        except ValueError:
            raise Malformed(f"{'.'.join(self.key.levels[0].names)}: Input should equal the id in the URL") from None
