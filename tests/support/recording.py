"""Lets an app record its invocations and hold them open. It runs in the worker; `host_stage.py` is the test's side."""

import asyncio
import json
import os
from pathlib import Path

import azure.functions as func

released = asyncio.Event()
"""A function that waits for this event continues at the next request to /api/release."""
releasing = func.Blueprint()


@releasing.route("release", auth_level=func.AuthLevel.ANONYMOUS)
async def release(req: func.HttpRequest) -> func.HttpResponse:
    released.set()
    released.clear()  # a function that starts to wait later needs another request
    return func.HttpResponse("released")


def record(**fields: object) -> None:
    """Append the fields and the worker's process id to the file that the setting SEEN names."""
    with Path(os.environ["SEEN"]).open("a") as file:
        file.write(json.dumps(fields | {"pid": os.getpid()}) + "\n")


def is_first(name: str) -> bool:
    """Return True once for each name, across all workers."""
    try:
        Path(f"{os.environ['SEEN']}.{name}").touch(exist_ok=False)
    except FileExistsError:
        return False
    return True
