"""Collects the names in the library's telemetry, by emitting an example of each event."""

import logging
from collections import defaultdict

from tests.support.all_telemetry import emit_everything

_STANDARD_FIELDS = {*vars(logging.makeLogRecord({})), "message"}


class Emitted:
    """The names that the template lists. It must give each a meaning, or rendering fails with that name."""

    def __init__(self) -> None:
        listener, records = emit_everything()

        self.kinds_and_units = listener.units()
        self.attributes: dict[str, set[str]] = defaultdict(set)
        self.values: dict[str, set[str]] = defaultdict(set)
        for metric, points in listener.metrics().items():
            for point in points:
                self.attributes[metric].update(point.attributes)
                for attribute, value in point.attributes.items():
                    self.values[attribute].add(str(value))

        self.levels: dict[str, set[int]] = defaultdict(set)
        self.fields: dict[str, set[str]] = defaultdict(set)
        for record in records:
            event = vars(record)["event"]
            self.levels[event].add(record.levelno)
            self.fields[event].update(vars(record).keys() - _STANDARD_FIELDS - {"event"})

        self.spans: dict[str, set[str]] = defaultdict(set)
        """The attributes by a span's kind and the first word of its name."""
        for span in listener.spans():
            first_word = span.name.partition(" ")[0]
            name = "<operation>" if first_word in self.values["operation"] else first_word
            self.spans[f"{span.kind.name.lower()} {name}"].update(span.attributes or {})
