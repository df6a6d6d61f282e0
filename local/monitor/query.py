"""The queries that are answered, and the form of question and answer.

The form is that of Application Insights ("Query - Execute" in its REST API reference).
"""

import json
import re
from datetime import datetime
from typing import Any

from . import deliveries, duplicates, failures, message_ids
from .items import Line, Sample


class NotAnswered(Exception):
    """The text says why."""


class Queries:
    """What was told that one of them may ask for."""

    def __init__(self) -> None:
        self._deliveries = deliveries.Deliveries()
        self._duplicates = duplicates.Duplicates()
        self._failures = failures.Failures()
        self._message_ids = message_ids.MessageIds()

    def add(self, told: Sample | Line) -> None:
        """Keep it, if it can be asked for."""
        match told:
            case Sample():
                self._deliveries.add(told)
            case Line():
                self._duplicates.add(told)
                self._failures.add(told)
                self._message_ids.add(told)

    def answer(self, body: str, now: datetime) -> dict[str, Any]:
        """The table for a request's body. Raises NotAnswered for every other query."""
        try:
            asked = json.loads(body)
        except ValueError as error:
            raise NotAnswered("The body is no JSON.") from error
        match asked:
            case {"query": str(query), **others} if not others:
                query = _bare(query)
            case _:
                raise NotAnswered("This stand-in takes a query and nothing beside it.")
        if query == _bare(deliveries.ANSWERED):
            return _table(deliveries.COLUMNS, self._deliveries.rows(now))
        given = duplicates.GIVEN.match(query)
        if given and query[given.end() :] == _bare(duplicates.ANSWERED):
            return _table(duplicates.COLUMNS, self._duplicates.rows(**given.groupdict()))
        for module, records in ((failures, self._failures), (message_ids, self._message_ids)):
            given = module.GIVEN.match(asked["query"])
            if given and _bare(asked["query"][given.end() :]) == _bare(module.ANSWERED):
                return _table(module.COLUMNS, records.rows(**given.groupdict()))
        raise NotAnswered("This stand-in answers four queries only: see local/monitor/query.py.")


def _bare(query: str) -> str:
    """Without comments, and however it is broken into lines."""
    return " ".join(re.sub(r"//.*", "", query).split())


def _table(columns: dict[str, str], rows: list[list[Any]]) -> dict[str, Any]:
    named = [{"name": name, "type": kind} for name, kind in columns.items()]
    return {"tables": [{"name": "PrimaryResult", "columns": named, "rows": rows}]}
