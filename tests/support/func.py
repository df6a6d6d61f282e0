"""An imitation of `func start`, as Core Tools 4.17.0 behaves. The local host runs the app behind it.

* It takes its settings from the local.settings.json of its folder, and refuses to start without a worker runtime.
* It prints its last line once the worker has imported the app, and opens its port only after that.
* It reloads a saved Python file or host.json, but not topology.json, unless `fileWatchingEnabled` is off. It starts
  to watch only after the import, so it misses a save during the import. The old code runs for a while after a save.
* It has none of the local host's own endpoints.
"""

import argparse
import asyncio
import os
import shlex
import signal
import sys
from contextlib import suppress
from pathlib import Path

import aiohttp
from aiohttp import web

from local.settings_file import read_values
from local.stack.following import show

STARTED = r"func has started as (\d+)\."
LAST_LINE = "For detailed output, run func with --verbose flag."
WATCHING = "func watches the app's files."
WORKER = "IS_FUNC_WORKER"
"""A variable by which an app can tell the worker's import from that of `dev`."""
_ROOT = Path(__file__).parents[2]
_PORT_DELAY_SECONDS = 1.0
_RELOAD_DELAY_SECONDS = 5.0


def install_func(folder: Path, monkeypatch) -> None:
    """Put the imitation on the PATH as `func`."""
    command = shlex.join(["env", f"PYTHONPATH={_ROOT}", sys.executable, "-P", "-m", __name__])
    (folder / "func").write_text(f'#!/bin/sh\nexec {command} "$@"\n')
    (folder / "func").chmod(0o755)
    monkeypatch.setenv("PATH", str(folder), prepend=os.pathsep)


class _Host:
    process: asyncio.subprocess.Process | None = None
    url = ""

    async def start(self) -> None:
        command = (sys.executable, "-P", "-m", "local.host", "--port", "0", "--interactive")
        environment = os.environ | {WORKER: "1"}
        self.process = await asyncio.create_subprocess_exec(*command, env=environment, stdout=asyncio.subprocess.PIPE)
        while not (line := (await self.process.stdout.readline()).decode()).startswith("host ready"):
            if not line:
                raise ChildProcessError("The host did not start.")
        self.url = line.split()[-1]

        async with aiohttp.ClientSession(self.url) as session:
            while (await (await session.get("/admin/host/status")).json())["state"] == "Starting":  # noqa: ASYNC110
                await asyncio.sleep(0.05)

    async def stop(self) -> None:
        if self.process and self.process.returncode is None:
            self.process.terminate()
            await self.process.wait()

    async def forward(self, request: web.Request) -> web.Response:
        if request.path.startswith("/_local/"):
            raise web.HTTPNotFound
        body = await request.read()
        async with aiohttp.request(request.method, self.url + request.path_qs, data=body) as response:
            return web.Response(status=response.status, body=await response.read(), content_type=response.content_type)


def _modification_times() -> dict[Path, int]:
    return {file: file.lstat().st_mtime_ns for file in (*Path().rglob("*.py"), Path("host.json"))}


async def _run(port: int, *, watches: bool) -> None:
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, asyncio.current_task().cancel)
    host = _Host()
    try:
        await host.start()
        seen = _modification_times()
        if watches:
            show(WATCHING)
        show(LAST_LINE)

        await asyncio.sleep(_PORT_DELAY_SECONDS)
        await asyncio.get_running_loop().create_server(web.Server(host.forward), "127.0.0.1", port)

        while True:
            await asyncio.sleep(0.1)
            if watches and _modification_times() != seen:
                await asyncio.sleep(_RELOAD_DELAY_SECONDS)
                await host.stop()
                await host.start()
                seen = _modification_times()
    finally:
        await host.stop()


def _main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("action", choices=["start"])
    parser.add_argument("--port", type=int, required=True)  # No test may take the usual port.
    port = parser.parse_args().port
    show(f"func has started as {os.getpid()}.")

    settings = read_values(Path("local.settings.json")) | dict(os.environ)
    if settings.get("FUNCTIONS_WORKER_RUNTIME") != "python":
        sys.exit("Worker runtime cannot be 'None'.")
    with suppress(asyncio.CancelledError):
        asyncio.run(_run(port, watches=settings.get("AzureFunctionsJobHost__fileWatchingEnabled") != "false"))


if __name__ == "__main__":
    _main()
