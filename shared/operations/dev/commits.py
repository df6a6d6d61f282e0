"""Reads what `recorder.py` records while a `send` command waits: documents written and messages published."""

import os
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import replace
from datetime import datetime
from pathlib import Path
from typing import Any, Self

from .deliveries import Commit, GrowingFile, Published, Record, Result, Written
from .recorder import FOLDER

_NOT_RECORDED = (
    "What the commit wrote and published is not shown, because `dev` did not record it. That happens under Core "
    "Tools, and if the database's response to the commit was lost. `documents list` shows the current documents."
)


class Recording:
    """Records while its `with` block runs, and then deletes the file, which holds bodies. It never raises."""

    def __init__(self, app: Path, containers: Mapping[str, str]) -> None:
        """`containers` has the name of each consumer's container."""
        self.notes: list[str] = []
        """Why details are missing."""
        self._folder = app / FOLDER
        self._containers = containers
        self._opened = ExitStack()
        self._file: GrowingFile | None = None
        self._commits: dict[str, Any] = {}

    def __enter__(self) -> Self:
        try:
            self._folder.mkdir(exist_ok=True)
            # On Windows, no other process can open a file that is deleted on close.
            file = tempfile.NamedTemporaryFile(dir=self._folder, prefix=f"{os.getpid()}-", delete_on_close=False)
            self._opened.enter_context(file)
            self._file = GrowingFile(Path(file.name))
        except OSError as error:
            self._note(f"Details are not shown, because {self._folder} cannot be written: {error.strerror}.")
        return self

    def __exit__(self, *_: object) -> None:
        with suppress(OSError):
            self._opened.close()

    async def read(self) -> list[Record]:
        """Take in the new records, and return the log records among them."""
        try:
            records = await self._file.new_records() if self._file else []
        except (OSError, ValueError, KeyError, RecursionError) as error:
            self._note(f"Details are not shown, because their recording cannot be read ({type(error).__name__}).")
            return []
        self._commits |= {each.fields["attemptId"]: each.commit for each in records if each.commit}
        return [each for each in records if not each.commit]

    def with_commits(self, results: Sequence[Result]) -> list[Result]:
        """Add its commit to each result of a processed message. Call `read` first."""
        return [self._with_commit(each) for each in results]

    def _with_commit(self, result: Result) -> Result:
        if result.outcome != "processed" or (container := self._containers.get(result.consumer or "")) is None:
            return result  # A function with `once` has no commit.
        if not (recorded := self._commits.pop(result.attempt_id or "", None)):
            self._note(_NOT_RECORDED)
            return result
        documents = [Written(container, recorded["partition"], **each) for each in recorded["documents"]]
        published = [_published(message) for message in recorded["published"]]
        return replace(result, commit=Commit(documents, published))

    def _note(self, text: str) -> None:
        self.notes = self.notes or [text]


def _published(recorded: dict[str, Any]) -> Published:
    due = datetime.fromisoformat(recorded["due"]) if recorded.get("due") else None
    decoded: dict[str, Any] = {"body": _text_or_bytes(recorded["body"]), "due": due}
    return Published(**recorded | decoded)


def _text_or_bytes(hexadecimal: str) -> str | bytes:
    body = bytes.fromhex(hexadecimal)
    try:
        return body.decode()
    except UnicodeDecodeError:
        return body
