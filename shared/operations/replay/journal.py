"""How far a replay has come, in a file: whoever stops it goes on there."""

import json
from collections import Counter
from dataclasses import asdict
from pathlib import Path
from typing import Any

from .report import Report


class OtherReplay(Exception):
    """The journal is of another replay than the one that was asked for."""


class Journal:
    """A line for each batch that is done; without a path it is kept nowhere.

    A line that was cut off counts for nothing: its messages are read again, and are duplicates.
    """

    def __init__(self, path: Path | None, consumer: str, *, dry_run: bool) -> None:
        """Raises `OtherReplay`, and `OSError` for a path that cannot be written."""
        self._path = path
        self._done: Counter[str] = Counter()
        self.report = Report()
        """What was counted so far, by earlier runs as well."""
        head = {"consumer": consumer, "dryRun": dry_run}
        if path is None:
            return
        lines = [line for line in _lines(path) if line]
        if lines and lines[0] != head:
            raise OtherReplay(f"{path} is the journal of {lines[0]}, not of {head}.")
        for line in lines[1:]:
            self._done[line["file"]] += line["entries"]
            self.report.add(Report.from_json(line["report"]))
        if not lines:
            self._write(head)

    def done_of(self, file: str) -> int:
        """How many entries of a file are done, from its beginning."""
        return self._done[file]

    def note(self, file: str, entries: int, report: Report) -> None:
        """So many more entries of a file are done, with these ends."""
        self._done[file] += entries
        self.report.add(report)
        self._write({"file": file, "entries": entries, "report": asdict(report)})

    def _write(self, line: dict[str, Any]) -> None:
        if self._path:
            with self._path.open("a", encoding="utf-8") as file:
                file.write(json.dumps(line) + "\n")


def _lines(path: Path) -> list[Any]:
    """What is whole of a journal; it is cut to that, so that the next line begins as one."""
    if not path.exists():
        return []
    text = path.read_text(encoding="utf-8")
    whole = text[: text.rfind("\n") + 1]
    if whole != text:
        path.write_text(whole, encoding="utf-8")
    try:
        return [json.loads(line) for line in whole.splitlines()]
    except ValueError as error:
        raise OtherReplay(f"{path} is no journal.") from error
