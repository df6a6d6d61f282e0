"""Reads stored values as the models that a handler writes in their place would.

To tell whether a nested model has changed, its JSON is compared with the *reading* of the stored value: the JSON that
its class would write after it had read that value, with defaults and in its own formats. Pydantic provides the reading
of its classes. For a plain dataclass, or a value that pydantic rejects, it is put together from the class's fields.

A reading depends on the written classes, and not on a written value. So the items of a list are read once each, and can
be looked up by their readings.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from datetime import date, datetime, time
from decimal import Decimal
from functools import cached_property
from typing import Any, get_args, get_origin
from uuid import UUID

from ...database.serialization import to_json
from ...database.store import Body
from .classes import Config, ModelClass, Value, config_of, describe, is_model_class, is_root, members_of, unwrapped
from .hints import Unresolved, alternatives, classes_of, is_unresolved, with_arguments
from .migrations import migrated
from .typed_dicts import describe_typed_dicts

_PARSERS: dict[type, Callable[[str], object]] = {
    datetime: datetime.fromisoformat,
    date: date.fromisoformat,
    time: time.fromisoformat,
    Decimal: Decimal,
    UUID: UUID,
}


class Slot:
    """A position in the written document, such as `lines[*].product`, with all the values that are written there."""

    def __init__(self, values: list[Value], hints: Iterable[object] = (), config: Config | None = None) -> None:
        roots = set(filter(is_root, {type(value) for value, _ in values}))
        self._values = [(unwrapped(value), written) for value, written in values] if roots else values
        self._options = [option for hint in (*hints, *roots) for option in alternatives(hint)]
        self._config = config
        self._children: dict[str | None, Slot] = {}
        self._readings: dict[tuple[type, int], Reading] = {}

        examples = {type(value): written for value, written in self._values}
        self.has_dicts = any(issubclass(kind, Mapping) for kind in examples)
        self._parsers = [parse for kind, parse in _PARSERS.items() if kind in examples]
        self.classes = {
            kind: describe(kind).written_as(example)
            for kind, example in examples.items()
            if is_model_class(kind) and isinstance(example, dict)
        }

        allowed = classes_of(self._options, known=self.classes)
        typed_dicts = {found.kind: found for found in describe_typed_dicts(allowed, self._values, self._config)}
        self.annotated = {kind: describe(kind) for kind in allowed if is_model_class(kind)} | typed_dicts
        self.is_resolved = not any(map(is_unresolved, allowed))
        if self.has_dicts:
            self.classes |= typed_dicts

        self.fields = [field for model_class in self.classes.values() for field in model_class.fields]
        self._field_names = {field.name for field in self.fields}
        is_one_class = len(examples) == 1 and examples.keys() == self.annotated.keys() and self.is_resolved
        self.only_class = next(iter(self.classes.values()), None) if is_one_class else None

    def child(self, name: str | None = None) -> "Slot":
        """Return the position of a model's field. The items of lists and the values of dicts share one position."""
        name = name if name in self._field_names else None
        if name not in self._children:
            outer = next((kind for kind, model_class in self.classes.items() if name in model_class.names), object)
            self._children[name] = Slot(self._members[name], self._hints_for(name), config_of(outer, self._config))
        return self._children[name]

    def _hints_for(self, name: str | None) -> Iterator[object]:
        generics = {get_origin(option): option for option in self._options}
        for kind, model_class in self.classes.items():
            fields = (field for field in model_class.fields if field.name == name)
            yield from (with_arguments(field.hint, generics.get(kind)) for field in fields)

        if name is None or self.has_dicts:
            for option in self._options:
                if is_unresolved(option):
                    yield Unresolved  # It may be an alias of a collection.
                elif get_origin(option) not in self.annotated:
                    yield from get_args(option)

    @cached_property
    def _members(self) -> dict[str | None, list[Value]]:
        members = defaultdict(list)
        for value, written in self._values:
            for key, member in members_of(value, written).items():
                members[key if key in self._field_names else None].append((member, written[key]))
        return members

    def read(self, kind: type, stored: Body) -> "Reading":
        key = (kind, id(stored))  # The reading keeps `stored` alive, so no other value gets its id.
        if key not in self._readings:
            model_class = self.classes.get(kind) or self.annotated.get(kind) or describe(kind)
            self._readings[key] = Reading(self, model_class, stored)
        return self._readings[key]

    def readings(self, stored: object) -> list["Reading"]:
        """Return a reading by each written class that a stored value may belong to."""
        if not isinstance(stored, dict):
            return []
        readings = [self.read(kind, stored) for kind in self.classes]
        return [reading for reading in readings if not reading.is_another_class]

    def best_reading(self, stored: object) -> "Reading | None":
        return max(self.readings(stored), key=lambda reading: reading.rank, default=None)

    def as_written(self, stored: Any) -> Any:
        """Return the reading of any stored value."""
        reading = self.best_reading(stored)
        return reading.as_written if reading else self.as_plain_value(stored)

    def as_plain_value(self, stored: Any) -> Any:
        """Return the reading of a stored value that is no model itself, although it can hold models."""
        if isinstance(stored, dict):
            return {name: self.child(name).as_written(member) for name, member in stored.items()}
        if isinstance(stored, list):
            return list(map(self.child().as_written, stored))

        for parse in self._parsers:
            with suppress(ValueError, ArithmeticError):
                return to_json(parse(str(stored)))
        return stored


class Reading:
    """A stored object as one class reads it. Each answer is computed when it is first needed."""

    def __init__(self, slot: Slot, model_class: ModelClass, stored: Body) -> None:
        self._slot = slot
        self._stored = stored
        self.model_class = model_class

    @cached_property
    def fields(self) -> Body:
        """The stored fields after the class's validators have migrated them."""
        return migrated(self.model_class, self._stored)

    @property
    def own_fields(self) -> Body:
        """Like `fields`, but nested values may be as they are stored, which saves parsing them."""
        return self.fields if self.model_class.converts_input else self._stored

    @cached_property
    def undeclared(self) -> dict[str, Any]:
        """The undeclared fields of a nested value. A model with `extra="allow"` holds all that it should."""
        return {} if self.model_class.extra == "allow" else self.model_class.undeclared(self.own_fields)

    def members(self) -> dict[str, Any]:
        return self.model_class.declared(self.fields)

    @cached_property
    def is_known_as_another_class(self) -> bool:
        """Whether the value has another tag, or another class of the annotation fits it better."""
        if self.model_class.has_other_tag(self._stored) and not self.is_parsed:
            return True
        rivals = [kind for kind in self._slot.annotated if kind is not self.model_class.kind]
        return any(self._slot.read(kind, self._stored).rank > self.rank for kind in rivals)

    @cached_property
    def is_another_class(self) -> bool:
        """Whether a nested value belongs to another class."""
        if self.is_known_as_another_class:
            return True
        if self._is_annotated and self._shares_fields:
            return False  # It may have been stored before the class got a further required field.
        return self.model_class.lacks_required_field(self._stored) and not self.is_parsed

    @cached_property
    def rank(self) -> tuple[bool, int]:
        """How well the class fits. As in pydantic's unions, the valid class that declares more of the fields wins."""
        model_class = self.model_class
        is_misfit = model_class.lacks_required_field(self._stored) or model_class.has_other_tag(self._stored)
        if is_misfit and not self.is_parsed:
            return False, -1

        is_valid = self.is_parsed or not model_class.is_pydantic
        return is_valid, len(self.own_fields.keys() & model_class.names)

    @cached_property
    def as_written(self) -> Any:
        """The JSON that the class would write for this value, or the stored value itself if its class is in doubt."""
        if self.model_class.may_hold_unknown_keys:
            return self._slot.as_plain_value(self._stored)
        if not self._slot.is_resolved or not (self._is_annotated or self._shares_fields):
            return self._stored
        if self.is_parsed:
            with suppress(Exception):  # The app's serializers can raise anything for a value that it never writes.
                return to_json(self._parsed)

        written = {name: self._slot.child(name).as_written(member) for name, member in self.members().items()}
        for field in self.model_class.fields:
            if field.name not in written and field.default:
                written[field.name] = to_json(field.default())
        return written

    @property
    def is_parsed(self) -> bool:
        """Whether pydantic accepts the value."""
        return self._parsed is not None

    @cached_property
    def _parsed(self) -> object:
        return self.model_class.parse(self._stored)

    @property
    def _is_annotated(self) -> bool:
        return self.model_class.kind in self._slot.annotated

    @property
    def _shares_fields(self) -> bool:
        return not self.model_class.names.isdisjoint(self.own_fields)
