"""Checks that function_app.py still has the parts of the shop that the demo uses, because its owner may remove them.

topology.json keeps removed entities until it is pruned, so the check imports the app.
It does so in a child process, which keeps the app's logging and telemetry out of the demo.
"""

import asyncio
import sys
from asyncio.subprocess import DEVNULL, PIPE
from contextlib import redirect_stdout
from importlib import import_module
from pathlib import Path

from local.stack.launcher import ROOT, module

from .waiting import deadline

FUNCTIONS = (
    *("place_order", "accept_order", "advance_order", "register_customer", "notify_customer", "charge_payment"),
    *("record_movement", "price_changed", "close_of_day"),
)


class IncompleteShop(Exception):
    """The text tells the app's owner what is missing, and which commands to use."""


async def require_whole_shop(folder: Path = ROOT) -> None:
    """Raises `IncompleteShop`. An app that cannot be imported here passes, because its host reports that better."""
    command = module(__name__, str(folder))
    process = await asyncio.create_subprocess_exec(*command, cwd=ROOT, stdout=PIPE, stderr=DEVNULL)
    try:
        async with deadline("function_app.py to be imported"):
            output, _ = await process.communicate()
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()

    if output:
        raise IncompleteShop(
            "`make run` needs the whole shop, but function_app.py lacks:\n"
            f"{output.decode()}"
            "Run your app with `idempotent-consumers dev`, and send it messages with\n"
            "`idempotent-consumers send`. See docs/sample.md."
        )


def _missing_parts(folder: str) -> list[str]:
    sys.path.insert(0, folder)
    with redirect_stdout(sys.stderr):  # The app may print.
        app = import_module("function_app").app
        functions = {function.get_function_name() for function in app.get_functions()}

    missing = [f"the function {name}" for name in FUNCTIONS if name not in functions]
    orders = app.declarations.consumers.get("place_order")
    if orders and not orders.options.publishes:
        missing.append("publishes= of place_order")
    return missing


if __name__ == "__main__":
    for part in _missing_parts(sys.argv[1]):
        print(f"  {part}")
