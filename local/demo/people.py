"""What a run has left for people, in the words of the command that operators have."""

import asyncio
import os
import shutil
from asyncio.subprocess import PIPE, STDOUT
from pathlib import Path

from local.stack import Stack
from local.stack.launcher import ROOT, module
from local.stack.whereabouts import published

_WIDE = 120
"""Columns where there is no terminal."""


async def left_for_people(stack: Stack, directory: Path) -> str:
    """What `status` prints of a running stack. The directory holds the settings meanwhile."""
    settings = directory / "run.json"
    columns = str(shutil.get_terminal_size((_WIDE, 0)).columns)
    with published(stack, settings):
        command = module("ops", "--settings", str(settings), "status")
        process = await asyncio.create_subprocess_exec(
            *command, cwd=ROOT, env={**os.environ, "OPS_COLUMNS": columns}, stdout=PIPE, stderr=STDOUT
        )
        try:
            told, _ = await process.communicate()
        finally:
            if process.returncode is None:
                process.kill()
    return told.decode().rstrip()
