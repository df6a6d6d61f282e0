"""Records the progress of a replay in a journal file, so that an interrupted replay can resume.

The journal is an append-only file of JSON lines: a header, then one line for each batch. Each line has a hash of its
batch, to detect changed input. Lines in the older format have no `version` and no hash, so they are trusted only if the
input file has not been modified since the last of them was written.
"""

import hashlib
import json
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from ..errors import InvalidRequest
from .files import File
from .records import Record
from .report import Report

_VERSION = 2
_MAX_HEADER = 4_096


@dataclass(frozen=True, slots=True)
class _Batch:
    entries: int
    report: Report
    """Counts by outcome, such as processed or duplicate, for this batch's successfully replayed input entries."""
    retry: Sequence[int] = ()
    """The indexes of the input entries whose replay failed. They are tried again when the replay resumes."""
    digest: str | None = None


class Journal:
    """Reads and writes the progress of one replay. If `path` is None, it records nothing.

    Methods raise `InvalidRequest` if the journal file cannot be read or written, or belongs to another replay.
    """

    def __init__(self, path: Path | None, consumer: str, *, dry_run: bool, target: str = "") -> None:
        """`target` names the environment, so that progress in one environment is not reused in another."""
        self._path = path
        self._target = target
        self._batches: dict[tuple[str, int], _Batch] = {}
        self._unversioned_at = 0.0
        self._separator = ""
        header = {"consumer": consumer, "dryRun": dry_run}
        try:
            if path and path.exists() and path.stat().st_size:
                self._load(path, header)
            else:
                self._append(header)
        except OSError as error:
            raise InvalidRequest(f"Cannot read the journal {path}: {error.strerror}.") from error
        except (ValueError, LookupError, TypeError, RecursionError) as error:
            raise InvalidRequest(f"{path} is not a replay journal. Give --journal the name of a new file.") from error

    def entries_at(self, file: File, start: int) -> int | None:
        """The number of entries in the recorded batch that starts at index `start`, or None if there is none."""
        batch = self._batches.get((file.name, start))
        return batch.entries if batch else None

    def resume(self, file: File, start: int, records: Sequence[Record]) -> tuple[Report, Sequence[int]]:
        """Look up an earlier run's results for this batch.

        Returns a report of the records that already succeeded, and the indexes of those that must still be replayed.
        """
        batch = self._batches.pop((file.name, start), None)
        if batch and batch.entries == len(records):
            unchanged = file.changed_at.timestamp() <= self._unversioned_at
            if batch.digest == self._digest(records) if batch.digest else unchanged and batch.report.is_clean:
                return batch.report, batch.retry
        return Report(), range(len(records))

    def note(self, file: File, start: int, records: Sequence[Record], report: Report, retry: Sequence[int]) -> None:
        """Record the results of a batch, so that `resume` can return them in the next run."""
        if self._path:
            batch = _Batch(len(records), report, retry, self._digest(records))
            self._append({"version": _VERSION, "file": file.name, "start": start, **asdict(batch)})

    def _digest(self, records: Iterable[Record]) -> str:
        """Hash a batch. The result must be the same in every release, or a resumed replay starts again."""
        digest = hashlib.sha256(ascii(self._target).encode())
        for index, record in enumerate(records):
            digest.update(b"-" if record.unreadable else b"+")
            for each in record.deliveries:
                ids = each.source, each.message_id, each.partition_key, each.session_id, each.correlation_id
                content = each.subject, each.content_type, each.meaning, len(each.body)
                system = each.system_properties if record.captured_properties is None else record.captured_properties
                digest.update(ascii((index, ids, content, {**each.properties}, {**system})).encode())
                digest.update(each.body)
        return digest.hexdigest()

    def _load(self, path: Path, header: dict[str, Any]) -> None:
        positions = Counter[str]()
        with path.open("rb") as file:
            found = json.loads(text := file.readline(_MAX_HEADER))
            if found != header:
                kind = "dry run" if found["dryRun"] else "replay"
                raise InvalidRequest(f"{path} is the journal of a {kind} of {found['consumer']}. Use another file.")
            for text in file:
                try:
                    line = json.loads(text)
                # The line is incomplete after an interrupted write, so its batch will be replayed again.
                except ValueError:
                    continue
                self._load_line(line, positions)
        self._separator = "" if text.endswith(b"\n") else "\n"
        if positions and not self._unversioned_at:
            # The journal has lines in the older format, without hashes. Record when it was last written, to detect
            # later changes to the input. Add a microsecond, because `File.changed_at` may have been rounded up.
            self._unversioned_at = path.stat().st_mtime + 1e-6
            self._append({"version": _VERSION, "unversionedAt": self._unversioned_at})

    def _load_line(self, line: Any, positions: Counter[str]) -> None:
        if "version" not in line:
            self._batches[line["file"], positions[line["file"]]] = _Batch(line["entries"], Report(**line["report"]))
            positions[line["file"]] += line["entries"]
        elif line["version"] != _VERSION:
            raise InvalidRequest(f"{self._path} was written by a newer version. Upgrade, or use another journal.")
        elif "unversionedAt" in line:
            self._unversioned_at = line["unversionedAt"]
        else:
            batch = _Batch(line["entries"], Report(**line["report"]), line["retry"], line["digest"])
            self._batches[line["file"], line["start"]] = batch

    def _append(self, line: dict[str, Any]) -> None:
        if not self._path:
            return
        try:
            with self._path.open("a", encoding="utf-8") as file:
                file.write(f"{self._separator}{json.dumps(line)}\n")
        except OSError as error:
            raise InvalidRequest(f"Cannot write the journal {self._path}: {error.strerror}.") from error
        self._separator = ""
