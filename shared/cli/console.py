"""The `console` command serves the operators' web console on this machine."""

import asyncio
from contextlib import suppress

import click

from ..console.server import serving
from .operating import Operator, operator_command


@click.command("console")
@operator_command
async def command(operator: Operator) -> None:
    """Serve the web console on this machine until Ctrl-C."""
    async with serving(operator.services, operator.invocation.command_line) as url:
        operator.show_target()
        operator.out.text(f"Open  {url}\n\nThe link works once. Press Ctrl-C to stop.")
        operator.finish({"url": url})
        with suppress(asyncio.CancelledError):  # Ctrl-C is the normal way to stop the server
            await asyncio.Event().wait()
