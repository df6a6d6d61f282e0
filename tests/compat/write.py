"""Runs inside a release's source tree: stores one of everything, and writes the files that the release keeps."""

import asyncio
import json
import os
import subprocess
import sys
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace

from program import PARKED, SAMPLE, URLS, Program, deliver, messages, reinterpreted, word

import shared.idempotency as lib
from shared import wiring
from shared.parking.storage_account import KeyedAccount, connect
from shared.parking.table import TableParkingLot


async def write(folder):
    app = wiring.App(os.environ)
    program = Program(app, "recorded")
    for kind in ("inbox", "entity"):
        for id, message in (messages() | reinterpreted()).items():
            assert await program.through_queue(kind, id, *message) == {("Processed", "recorded")}, id
    for name in SAMPLE:
        assert word(await program.sample(name)) == "Processed"
    lot = TableParkingLot(lambda: connect(KeyedAccount(os.environ["AzureWebJobsStorage"])))  # noqa: SIM112
    for event in PARKED.values():
        assert await lot.park(event)
    if hasattr(lib, "Effect"):
        notes = {"effectKeys": await write_effects(program), "resubmitted": await write_operations(app)}
        (folder / "sent.json").write_text(json.dumps(notes, indent=1))
        await write_documents(program)
    await lot.close()
    await app.close()


async def refuse(*_):
    raise lib.Refused("No.")


async def write_effects(program):
    keys = []

    async def lose_response(key):
        keys.append(key)
        raise lib.TransientFailure("The response was lost.")

    async def pay(_):
        return "paid"

    with suppress(lib.TransientFailure):
        await deliver(program.paying(lose_response), "open")
    assert word(await deliver(program.paying(pay), "done")) == "Processed"
    assert word(await deliver(program.paying(refuse), "refused")) == "Refused"
    return keys


async def write_documents(program):
    for consumer in (program.publishing(), program.versioned(2), program.latest(2)):
        assert word(await deliver(consumer, "old")) == "Processed"
    assert word(await deliver(program.ordered(refuse), "old")) == "Refused"
    for number, url in enumerate(URLS):
        assert await program.post(url, f"key-{number}") == (200, "recorded")


async def write_operations(app):
    from ops.audit import TABLE, Audit
    from ops.resubmission import outgoing

    await Audit(app.desk.table(TABLE), "operator", "the producer was fixed").note("Resubmitted", [("x:1", "1/placed")])
    letter = SimpleNamespace(name="inbox:1", since=datetime.now(UTC), consumer="inbox")
    sent = outgoing(letter, lib.Delivery(source="q", message_id="json", body=messages()["json"][0]), "q")
    return {"messageId": sent.message_id, "properties": sent.properties}


def write_journal(folder):
    order = SAMPLE["place_order"][1] | {"orderId": "2"}
    (folder / "orders.jsonl").write_text(json.dumps({"messageId": "2/placed", "body": order}) + "\n")
    command = [sys.executable, "-m", "ops.replay", "place_order", "orders.jsonl", "--journal", "replay.journal"]
    subprocess.run(command, cwd=folder, check=True)  # noqa: S603


if __name__ == "__main__":
    assert Path(lib.__file__).is_relative_to(Path.cwd()), "This must run against the release's code."
    asyncio.run(write(Path(sys.argv[1])))
    if Path("ops").is_dir():
        write_journal(Path(sys.argv[1]))
