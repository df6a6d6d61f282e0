"""Command line: `python -m local.host --app . --port 7071 [--log-level Warning]`."""

import argparse
import asyncio
import errno
import gc
import logging
import sys
from pathlib import Path

from .. import exit_codes, platforms
from . import interactive
from .errors import HostError
from .host import FunctionsHost
from .host_json import LOG_LEVELS

# What Core Tools listens on.
DEFAULT_PORT = 7071
CANNOT_RUN = 1


def main() -> int:
    """Runs the host until SIGINT or SIGTERM; returns 1 when the app cannot run as it stands."""
    parser = argparse.ArgumentParser(prog="python -m local.host", description=__doc__)
    parser.add_argument("--app", type=Path, default=Path(), help="folder with host.json and function_app.py")
    parser.add_argument("--port", type=int, default=DEFAULT_PORT, help="0 picks a free one")
    parser.add_argument("--log-level", help="Trace … Critical; wins over logging.logLevel.default of host.json")
    parser.add_argument("--no-settings-file", action="store_true", help="ignore local.settings.json")
    parser.add_argument("--interactive", action="store_true", help="print the app's output only, and stop quickly")
    parser.add_argument("--trace", action="append", default=[], metavar="FUNCTION", help="log each of its successes")
    parser.add_argument("--debug-port", type=int, help="let a debugger attach to the worker on this port")
    arguments = parser.parse_args()
    gc.freeze()  # the SDKs stay loaded: later collections, and those at exit, skip them
    try:
        return asyncio.run(_run(arguments))
    except HostError as error:
        print(f"host: {error}", file=sys.stderr)
        return CANNOT_RUN
    except OSError as error:
        if error.errno != errno.EADDRINUSE:
            raise
        print(f"host: {error}", file=sys.stderr)
        return exit_codes.PORT_TAKEN


async def _run(arguments: argparse.Namespace) -> int:
    stopping = platforms.stop_request()
    grace = interactive.STOP_GRACE if arguments.interactive else None
    host = FunctionsHost(
        arguments.app,
        settings_file=not arguments.no_settings_file,
        stop_grace=grace,
        traced=arguments.trace,
        debug_port=arguments.debug_port,
    )
    logging.basicConfig(level=logging.WARNING, format="%(asctime)s %(levelname)s %(message)s", stream=sys.stderr)
    level = "information" if arguments.log_level == "info" else arguments.log_level
    if level and level.lower() not in LOG_LEVELS:
        raise HostError(f"--log-level is {level!r}. Use one of {', '.join(LOG_LEVELS)}.")
    logging.getLogger(__package__).setLevel(LOG_LEVELS[level.lower()] if level else host.log_level)
    if arguments.interactive:
        interactive.configure_logging(LOG_LEVELS[level.lower()] if level else logging.INFO)
    starting = asyncio.create_task(host.start(arguments.port))
    stop_asked = asyncio.create_task(stopping.wait())
    try:
        await asyncio.wait((starting, stop_asked), return_when=asyncio.FIRST_COMPLETED)
        if starting.done():
            await starting
            print(f"host ready {host.url}", flush=True)
            await stop_asked
    finally:
        starting.cancel()
        stop_asked.cancel()
        await asyncio.gather(starting, stop_asked, return_exceptions=True)
        await host.stop()
    return 0


if __name__ == "__main__":
    sys.exit(main())
