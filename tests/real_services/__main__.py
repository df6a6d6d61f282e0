"""Implements `make test-azure`, which checks the library's assumptions against the services in a settings file."""

# ruff: noqa: T201

import argparse
import asyncio
import io
import logging
import signal
import sys
from collections.abc import Awaitable, Mapping
from contextlib import redirect_stdout, suppress
from pathlib import Path

import pytest

from shared.app import Connections, Service
from shared.operations.errors import InvalidRequest
from shared.operations.platforms import bypass_proxy_for_loopback
from shared.operations.text import escaped
from tests.contract.azure_services import PREFIX, AzureServices, Place

from .connections import TITLES, Connection, read_connections
from .entities import SETUP, Entities, InUse
from .results import Results, Verdict, overall

_CONTRACT = Path(__file__).parents[1] / "contract"
_SECONDS = 120
"""The deadline for preparing a service, for one test, and for one removal."""
_INTERRUPTED = 130


class Run:
    def __init__(self, connections: Mapping[Service, Connection]) -> None:
        self._connections = connections
        self._output = sys.stdout
        self._entities = Entities()
        self._places: dict[Service, Place[object]] = {}
        self._unready: dict[Service, list[str]] = {}
        self._not_removed: dict[str, str] = {}
        self._results = Results(AzureServices(), self._progress)
        self._interrupted = False

    def run(self) -> int:
        """Return the exit code, which is 0 if everything held on every service in the file, and nothing is left."""
        self._say("Checking these services:")
        for service, title in TITLES.items():
            self._say(f"  {title:<15}{self._connections.get(service, 'not in the file')}")
        try:
            asyncio.run(self._prepare())
            self._test()
        except KeyboardInterrupt:
            self._interrupted = True
        finally:
            with suppress(KeyboardInterrupt):
                asyncio.run(self._remove())
            held = self._report()
            self._report_leftovers()
        return _INTERRUPTED if self._interrupted else int(not held or bool(self._entities.removals))

    async def _prepare(self) -> None:
        async def prepare(service: Service, connection: Connection) -> None:
            name = await _attempt(getattr(self._entities, service)(connection.access))
            if isinstance(name, Exception):
                self._unready[service] = [_describe(name), *(() if isinstance(name, InUse) else SETUP[service])]
            else:
                self._places[service] = Place(connection.access, name)
                self._say(f"{TITLES[service]}: writing only to {name}*")

        await asyncio.gather(*(prepare(*each) for each in self._connections.items()))

    def _test(self) -> None:
        self._results = Results(AzureServices(**self._places), self._progress)
        # pytest's own output is not shown, because its tracebacks can contain connection strings.
        with redirect_stdout(io.StringIO()) as output:
            options = ["--capture=sys", "--tb=line", f"--timeout={_SECONDS}"]
            options += ["-W", "ignore"]  # an SDK's warning does not disprove an assumption
            code = pytest.main([str(_CONTRACT), *options], plugins=[self._results])
        if self._results.interrupted:
            raise KeyboardInterrupt
        if code not in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED, pytest.ExitCode.NO_TESTS_COLLECTED):
            self._say("pytest could not run the tests:", *output.getvalue().splitlines()[-20:])

    async def _remove(self) -> None:
        async def remove(what: str) -> None:
            if error := await _attempt(self._entities.removals[what]()):
                self._not_removed[what] = _describe(error)
            else:
                del self._entities.removals[what]

        self._say("", "Removing what was written. Ctrl-C skips this.")
        await asyncio.gather(*map(remove, list(self._entities.removals)))

    def _report(self) -> bool:
        held = True
        for service, title in TITLES.items():
            self._say("", title)
            assumptions = self._results.assumptions[service]
            for text, checks in sorted(assumptions.items()):
                self._say(f"  {overall(checks):<13}{text}")
                self._say(*(f"{'':<17}{each.reason}" for each in checks if each.reason))
            if not assumptions:
                self._say(f"  {Verdict.NOT_CHECKED:<13}All assumptions")
            if service in self._connections:
                held &= {overall(checks) for checks in assumptions.values()} == {Verdict.HELD}
                self._say(*(f"  {line}" for line in self._unready.get(service, ())))
            else:
                self._say(f"  The file has no {Connections()[service]} setting.")
        self._say("", "Never checked here: outages, lost responses, replica lag, long TTLs and the Functions host.")
        if self._interrupted:
            self._say("The run was interrupted.")
        return held

    def _report_leftovers(self) -> None:
        for what in self._entities.removals:
            self._say(f"Could not remove {what}. Delete it yourself. {self._not_removed.get(what, 'Interrupted.')}")
        if Service.EVENT_HUBS in self._places:
            self._say(f"Events cannot be deleted. Those in {PREFIX}-hub remain until its retention time ends.")
        elif not self._entities.removals:
            self._say("Nothing was left behind.")

    def _progress(self) -> None:
        print(".", end="", file=self._output, flush=True)

    def _say(self, *lines: str) -> None:
        for line in lines:
            for secret in (secret for each in self._connections.values() for secret in each.secrets):
                line = line.replace(secret, "***")
            print(escaped(line[:600]), file=self._output, flush=True)


async def _attempt[T](work: Awaitable[T]) -> T | Exception:
    try:
        async with asyncio.timeout(_SECONDS):
            return await work
    except Exception as error:  # noqa: BLE001 - it is reported, and must not stop the work on other services
        return error


def _describe(error: Exception) -> str:
    if isinstance(error, InUse):
        return str(error)
    return f"{type(error).__name__}: {(str(error) or f'It did not finish in {_SECONDS} s.').splitlines()[0]}"


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.real_services", description=__doc__)
    parser.add_argument("settings", type=Path, help="a file in the format of local.settings.json")
    try:
        connections = read_connections(parser.parse_args().settings.expanduser())
    except InvalidRequest as error:
        print(escaped(str(error)), file=sys.stderr)
        return 2
    logging.getLogger().addHandler(logging.NullHandler())  # the SDKs log the errors that the report shows
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGTERM, lambda *_: signal.raise_signal(signal.SIGINT))
    bypass_proxy_for_loopback()
    return Run(connections).run()


if __name__ == "__main__":
    sys.exit(main())
