"""Writes one example of each stored format (documents, table rows and files), using an earlier release's code."""

import asyncio
import json
import os
import subprocess
import sys
from contextlib import aclosing, suppress
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace

from program import (
    LARGE_VERSION,
    ORIGINAL,
    PARKED,
    REPLAY,
    REQUEST_PARTS,
    SAMPLE,
    URLS,
    Program,
    deliver,
    messages,
    reinterpreted,
    word,
)

import shared.idempotency as lib
from shared import wiring
from shared.parking.storage_account import KeyedAccount, connect
from shared.parking.table import TableParkingLot


async def write(folder):
    app = wiring.App(os.environ)
    program = Program(app, "recorded")
    has_decorators, rejected = Path("shared/app").is_dir(), {}  # noqa: ASYNC240
    for kind in ("inbox", "entity"):
        for id, message in (messages() | reinterpreted()).items():
            ((outcome, _),) = await program.through_queue(kind, id, *message)
            if outcome != "Processed":
                assert has_decorators, id
                assert id in reinterpreted(), id
                rejected[id] = outcome
    for name in SAMPLE:
        assert word(await program.sample(name)) == "Processed"
    lot = TableParkingLot(lambda: connect(KeyedAccount(os.environ["AzureWebJobsStorage"])))  # noqa: SIM112
    for event in PARKED.values():
        assert await lot.park(event)
    if hasattr(lib, "Effect"):
        resubmitted = await (write_audit_original(app) if has_decorators else write_operations(app))
        notes = {"effectKeys": await write_effects(program), "resubmitted": resubmitted, "rejected": rejected}
        (folder / "sent.json").write_text(json.dumps(notes, indent=1))
        await write_documents(program)
    if has_decorators:
        await write_later_documents(program)
        await write_decorated(app)
        event = replace(PARKED["small"], consumer="webhook", discriminator="d")
        assert await lot.park(replace(event, delivery=replace(event.delivery, **REQUEST_PARTS)))
    await lot.close()
    await app.close()


async def refuse(*_):
    raise lib.Refused("No.")


async def pay(_):
    return "paid"


async def write_effects(program):
    keys = []

    async def lose_response(key):
        keys.append(key)
        raise lib.TransientFailure("The response was lost.")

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


async def write_audit_original(app):
    from shared.operations.audit import Audit, Subject
    from shared.operations.services import Services
    from shared.operations.target import Target
    from shared.transports.resubmission import sent_again

    audit = Audit(Services(app, Target("release", os.environ)), "operator", "the producer was fixed")
    async with audit.recording("Resubmitted", [Subject("x:1", "1/placed", original=ORIGINAL)], {"newId": False}):
        delivery = lib.Delivery(source="q", message_id="json", body=b"")
        return {"messageId": "resubmitted", "properties": sent_again(delivery, "q", "inbox")}


async def write_later_documents(program):
    from shared.relay.blocks import blocking

    async def delete(_, work):
        await work.get("entity")
        work.delete("entity")

    assert word(await deliver(program.paying_each({"a": pay, "b": refuse}), "keyed")) == "Unaccounted"
    assert word(await deliver(program.ordered(name="line-without-id"), None)) == "NoStableKey"
    for consumer in (
        program.creating(),
        program.consumer("delete", delete, partition=lambda _: "create"),
        program.versioned(LARGE_VERSION, "large-version"),
        program.latest(LARGE_VERSION, "large-latest"),
        program.publishing_with_options(),
    ):
        assert word(await deliver(consumer, "old")) == "Processed"
    (entry,) = await program.unsent("outbox-options")
    await program.store.commit(entry.partition, [blocking(entry)])


async def write_decorated(app):
    import decorated

    from shared.app import Runtime

    await app.desk.table("ledger").create_table()
    async with aclosing(Runtime(decorated.app, os.environ)) as runtime:
        for name in decorated.SOURCES:
            assert await decorated.send(runtime, name, "old") == lib.Processed(1)
        await runtime.purge()


def write_journal(folder):
    order = SAMPLE["place_order"][1] | {"orderId": "2"}
    (folder / "orders.jsonl").write_text(json.dumps({"messageId": "2/placed", "body": order}) + "\n")
    subprocess.run([sys.executable, "-c", REPLAY], cwd=folder, check=True)  # noqa: S603


if __name__ == "__main__":
    assert Path(lib.__file__).is_relative_to(Path.cwd()), "This must run against the release's code."
    asyncio.run(write(Path(sys.argv[1])))
    if Path("ops").is_dir():
        write_journal(Path(sys.argv[1]))
