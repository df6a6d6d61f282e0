"""Runs a short-lived command with a deadline."""

import asyncio
from collections.abc import Mapping, Sequence
from pathlib import Path

from .part import LOG_ENVIRONMENT, PartFailed

HELPER_ENVIRONMENT = {**LOG_ENVIRONMENT, "PYTHONBREAKPOINT": "0"}
"""For the commands that import the app beside the worker. Only the worker may stop at a breakpoint."""


async def output_of(
    purpose: str,
    command: Sequence[str],
    folder: Path,
    seconds: float,
    environment: Mapping[str, str] | None = None,
) -> str:
    """The command's standard output. Raises PartFailed if it times out or fails."""
    pipe, nothing = asyncio.subprocess.PIPE, asyncio.subprocess.DEVNULL
    process = await asyncio.create_subprocess_exec(
        *command, cwd=folder, env=environment, stdin=nothing, stdout=pipe, stderr=pipe
    )
    try:
        output, errors = await asyncio.wait_for(process.communicate(), seconds)
    except TimeoutError as error:
        raise PartFailed(f"{purpose} did not finish within {seconds:.0f} s.") from error
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    if process.returncode:
        raise PartFailed(f"{purpose} failed:\n{errors.decode(errors='replace').rstrip()}")
    return output.decode(errors="replace")
