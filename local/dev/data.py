"""The folder in which the services keep their data from one run of `dev` to the next. It can hold other files too."""

import json
import shutil
import sqlite3
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path

from .. import clock
from ..stack import PartFailed

_SERVICES = ("cosmos", "service_bus", "event_hubs")
_SQLITE_SUFFIXES = ("", "-wal", "-shm", "-journal")
_AZURITE_DATABASES = "__azurite_db_*__.json"
_AZURITE_FOLDERS = ("__blobstorage__", "__queuestorage__", "__tablestorage__")


@dataclass(frozen=True, slots=True)
class Data:
    folder: Path

    @property
    def clock(self) -> Path:
        return self.folder / "clock"

    @property
    def storage(self) -> Path:
        """Azurite's folder."""
        return self.folder / "storage"

    @property
    def is_used(self) -> bool:
        """Whether an earlier run has left data."""
        return any(self._checks())

    def database(self, service: str) -> Path:
        return self.folder / f"{service}.sqlite"

    def check(self) -> None:
        """Raises PartFailed if a file is damaged. A service might notice that only later, or start without the data."""
        for file, check in self._checks().items():
            try:
                check(file)
            except sqlite3.OperationalError as error:
                raise PartFailed(f"{file} cannot be opened: {error}.") from error
            except (sqlite3.DatabaseError, ValueError) as error:
                raise PartFailed(
                    f"{file} is damaged: {error}. Restore it, or delete all data with `dev --empty`."
                ) from error

    def empty(self) -> None:
        """Delete the services' files, and nothing else."""
        files = [Path(f"{self.database(service)}{suffix}") for service in _SERVICES for suffix in _SQLITE_SUFFIXES]
        files += [self.clock, *self.storage.glob(_AZURITE_DATABASES), *self.storage.glob(f"{_AZURITE_DATABASES}~")]
        for file in files:
            file.unlink(missing_ok=True)

        for name in _AZURITE_FOLDERS:
            with suppress(FileNotFoundError):
                shutil.rmtree(self.storage / name)

    def _checks(self) -> dict[Path, Callable[[Path], object]]:
        checks: dict[Path, Callable[[Path], object]] = {self.clock: clock.read}
        checks |= dict.fromkeys(map(self.database, _SERVICES), _check_sqlite)
        checks |= dict.fromkeys(self.storage.glob(_AZURITE_DATABASES), _check_json)
        return {file: check for file, check in checks.items() if file.exists()}


def _check_sqlite(file: Path) -> None:
    with closing(sqlite3.connect(file)) as database:
        if database.execute("PRAGMA quick_check(1)").fetchone() != ("ok",):
            raise ValueError("it fails SQLite's integrity check")


def _check_json(file: Path) -> None:
    json.loads(file.read_bytes())
