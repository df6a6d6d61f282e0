"""Runs a test helper module in a separate process and returns its JSON output."""

import asyncio
import json
import os
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

_ROOT = Path(__file__).parents[2]
_SECONDS = 60
"""The timeout for the process, which normally takes a few seconds. It turns a hang into a test failure."""


async def report_of(module: str, *arguments: str, settings: Mapping[str, str] | None = None) -> Any:
    """Run `python -m module` and parse its output as JSON. The process sees no app settings except `settings`."""
    environment = {name: os.environ[name] for name in ("PATH", "HOME", "SSL_CERT_FILE") if name in os.environ}
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", module, *arguments),
        cwd=_ROOT,
        env=environment | dict(settings or {}),
        stdout=asyncio.subprocess.PIPE,
    )
    try:
        async with asyncio.timeout(_SECONDS):
            out, _ = await process.communicate()
    finally:
        if process.returncode is None:
            process.kill()
            await process.communicate()
    return json.loads(out)
