"""A day's events out of their capture: through the command line, beside a broker that has forgotten them."""

import asyncio
import json
import os
import sys
from pathlib import Path
from typing import Any

import pytest
from azure.storage.blob.aio import BlobServiceClient

from local.stack.launcher import ROOT
from tests.captured import captured
from tests.event_batches import Sent, movement

from .desk import Desk
from .movements import level, of
from .stream import Stream

pytestmark = pytest.mark.asyncio(loop_scope="session")
PATH = "shop/stock-movements/{partition}/2026/01/31/12/00/00.avro"


def moved(sku: str, count: int) -> list[Sent]:
    return [movement(f"{sku}-m{n}", sku, quantity=str(n + 1)) for n in range(count)]


async def replay(desk: Desk, *arguments: str) -> tuple[int | None, dict[str, Any], str]:
    """Exit status, report, and what it says beside."""
    command = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "ops.replay", "record_movement", *arguments),
        cwd=ROOT,
        env=dict(os.environ) | desk.stack.services.settings(),
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    out, said = await command.communicate()
    return command.returncode, json.loads(out or "{}"), said.decode()


async def test_a_day_is_replayed_twice(desk: Desk, tmp_path: Path) -> None:
    """First it is only looked at; then it is done, once."""
    for partition, sku in enumerate(("RP1", "RP2")):
        file = tmp_path / PATH.format(partition=partition)
        file.parent.mkdir(parents=True)
        file.write_bytes(captured(moved(sku, 120), at="2099-01-31T12:00:00"))
    for arguments, status, counted in (
        (["--dry-run"], 1, "missing"),
        ([], 0, "processed"),
        ([], 0, "duplicates"),
        (["--dry-run"], 0, "duplicates"),
    ):
        ended, report, said = await replay(desk, *arguments, str(tmp_path))
        assert (ended, report[counted], report["read"]) == (status, 240, 240), said
    assert [await level(desk, sku) for sku in ("RP1", "RP2")] == [of(120)] * 2


async def test_a_replay_beside_the_running_app_does_nothing_twice(desk: Desk, tmp_path: Path) -> None:
    """Both are at the same events at once: whoever commits second finds them done."""
    events = moved("RP5", 30)
    file = tmp_path / "events.avro"
    file.write_bytes(captured(events, at="2099-01-31T12:00:00"))
    await desk.hold_commits("RP5")
    async with Stream.at(desk, "stock-movements") as stream:
        await stream.send("RP5", [(event.message_id, event.body) for event in events])
        await desk.until_held("RP5")
        replaying = asyncio.create_task(replay(desk, str(file)))
        await desk.until_held("RP5", 2)
        await desk.let_go()
        ended, report, said = await replaying
        await stream.until_read()
    assert (ended, report["processed"] + report["duplicates"]) == (0, 30), said
    assert await level(desk, "RP5") == of(30)


async def test_blobs_are_replayed_as_files_are(desk: Desk) -> None:
    """From the app's storage account: an empty window, a cut one, and one that is too old for its markers."""
    storage = desk.stack.services.settings()["AzureWebJobsStorage"]
    young = captured(moved("RP3", 3), at="2099-01-31T12:00:00")
    blobs = {"0": young, "1": b"", "2": captured([]), "3": young[:-20], "4": captured(moved("RP4", 2))}
    async with BlobServiceClient.from_connection_string(storage) as service:
        container = await service.create_container("captures")
        for partition, content in blobs.items():
            await container.upload_blob(PATH.format(partition=partition), content)
    ended, report, said = await replay(desk, "blob:captures/shop")
    assert ended == 1, said
    assert (report["processed"], report["duplicates"], report["damaged"], report["too_old"]) == (3, 2, 1, 2)
    assert await level(desk, "RP3") == of(3)


@pytest.mark.parametrize(
    ("arguments", "why"),
    [
        (["nowhere.avro"], "nowhere.avro"),
        (["blob:nothing/here"], "container"),
        (["README.md"], "reads .jsonl"),
    ],
)
async def test_what_cannot_be_read_is_said(desk: Desk, arguments: list[str], why: str) -> None:
    """And nothing is done."""
    ended, _, said = await replay(desk, *arguments)
    assert ended == 2
    assert why in said
    assert "Traceback" not in said
