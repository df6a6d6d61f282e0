"""Fails in each way that the library treats specially, and prints as JSON what it stores, logs and responds.

It must import nothing from the tests, because it is also run with a release's code to record the test data.
"""

import asyncio
import json
import logging
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from unittest.mock import patch

import shared.idempotency as lib
from shared.app import IdempotentApp
from shared.idempotency.handlers.attempt_records import AttemptRecords
from shared.idempotency.retries.policy import rejection_for
from shared.parking.rows import row_of
from shared.relay import amqp
from shared.stores.memory import MemoryStore
from shared.telemetry.logs import tell
from shared.testing import Harness
from shared.testing.fakes.sandbox import Sandbox
from shared.timers.record import Record
from shared.transports.parking import ParkedEvent, Position
from shared.transports.service_bus import settlement_of

START = datetime(2026, 1, 5, 10, tzinfo=UTC)
app = IdempotentApp(database="shop")
accounts = {"container": app.container("accounts", partition_key="/account"), "partition": "account"}
members = app.container("members", partition_key="/member")
hanging = asyncio.Event()


@app.on_queue("entries", versions=lib.Versions("number", entity="account", strict=True), **accounts)
async def book(message: dict, work: lib.UnitOfWork) -> None: ...


@app.on_queue("addresses", versions=lib.Versions("at", entity="account"), **accounts)
async def move(message: dict, work: lib.UnitOfWork) -> None: ...


@app.on_http("addresses", name="posted-addresses", versions=lib.Versions("at", entity="account"), **accounts)
async def move_on_request(message: dict, work: lib.UnitOfWork) -> None: ...


@app.on_queue("payments", effects=[lib.Effect(name="charge")], **accounts)
async def pay(message: dict, work: lib.UnitOfWork) -> None:
    async def charge(_key):
        if message["then"] == "doubt":
            raise ConnectionResetError

    await work.effect("charge", charge, request=None)
    raise lib.Superseded("A newer price exists.") if message["then"] == "stale" else lib.Refused("The card is frozen.")


@app.on_queue("notes", **accounts)
async def note(message: dict, work: lib.UnitOfWork) -> None:
    if "refusal" in message:
        raise lib.Refused(message["refusal"])
    if "hangs" in message:
        await hang()


@app.once("mail", identity=str, fingerprint=None, in_doubt="stop_on_error")
async def mail(id: str) -> None:
    raise asyncio.CancelledError if id == "crashed-call" else KeyError(id)


@app.on_timer("0 0 2 * * *", name="billing", container=members, for_each={"id": "member"})
async def bill(occurrence: lib.Occurrence, work: lib.UnitOfWork) -> None:
    raise lib.errors.HandlerTimeout(60, "bill") if occurrence.step == "slow" else KeyError("bug")


@app.on_timer("0 0 3 * * *", name="report", container=members)
async def report(occurrence: lib.Occurrence, work: lib.UnitOfWork) -> None:
    await hang()


async def hang():
    hanging.set()
    await asyncio.Event().wait()


async def crash(call):
    """End a call while its handler hangs. Like a worker that ends, it writes nothing more."""
    hanging.clear()
    task = asyncio.ensure_future(call)
    await hanging.wait()
    with (
        patch.object(MemoryStore, "commit", side_effect=ConnectionError),
        patch.object(AttemptRecords, "_remove_in_background"),
    ):
        task.cancel()
        await asyncio.wait([task])


async def rejections(harness):
    """Return the outcomes of each rejected message. The name of a case is also the id of its message."""
    outcomes = {}

    async def send(queue, id, **body):
        outcomes[id] = [await harness.send(queue, {"account": "a", **body}, message_id=id)]

    for number in range(1, 41):
        await send("entries", f"entry-{number}", number=number)
    await send("entries", "reused-version", number=40, text="other")
    await send("entries", "late-zero", number=0)
    await send("entries", "too-old", number=1)
    await send("addresses", "far-future", at="2236-02-07T06:28:00Z")

    await send("notes", "reused-id")
    await send("notes", "reused-id", text="other")
    await send("notes", "refused", refusal="The account is closed.")

    await send("payments", "overtaken", then="stale")
    await send("payments", "unaccounted", then="refuse")
    with suppress(ConnectionResetError):
        await send("payments", "in-doubt", then="doubt")
    outcomes["in-doubt"] = [await harness.redeliver("in-doubt")]

    outcomes["bug"] = [given_up(invocations=3)]
    outcomes["same-bug"] = [given_up(invocations=7)]
    outcomes["batch-too-old"] = [*outcomes["too-old"], *outcomes["entry-1"], *outcomes["too-old"]]
    outcomes["batch-of-two-causes"] = [*outcomes["too-old"], *outcomes["refused"]]
    return {case: ended for case, ended in outcomes.items() if isinstance(ended[0], lib.Rejected)}


def given_up(invocations):
    """A harness never gives a message up, so this asks the retry policy."""
    situation = SimpleNamespace(waited=0, known_fault=False, invocations=invocations)
    failed = rejection_for(KeyError("bug"), situation, lib.Holding(), others_succeeded=True)
    return lib.Rejected(failed.reason, failed.description)


async def stopped_keys(harness):
    """Return the `claim` of each stopped key."""
    claims = {}
    for id in ("crashed-call", "failed-call"):
        for _ in range(2):
            with suppress(asyncio.CancelledError, KeyError, lib.Uncertain):
                await harness.call(mail, id)
            await harness.advance(timedelta(hours=1))

        [store] = harness._sandbox.once.runtime.stores.values()
        marker_id = f"marker-{lib.DeduplicationKey.of('mail', 'once', id).digest}"
        claims[id] = (await store.read(marker_id, marker_id)).body["marker"]["claim"]
    return claims


async def claims_of_calls(harness, ids):
    store = harness._sandbox.stores["accounts"].memory
    keys = {id: lib.DeduplicationKey.of("payments", "payments", id).digest for id in ids}
    return {id: (await store.read("a", f"marker-{key}")).body["marker"]["claim"] for id, key in keys.items()}


async def retried_failures(harness):
    """Log an early version, the crash of a worker, and a full queue."""
    with suppress(lib.TransientFailure):
        await harness.send("entries", {"account": "a", "number": 50}, message_id="early")

    await crash(harness.send("notes", {"account": "a", "hangs": True}, message_id="crashed"))
    for _ in range(2):  # A first delivery leaves no attempt record.
        await crash(harness.redeliver("crashed"))

    full = amqp.failure("orders", "resource-limit-exceeded")
    tell(lib.RelayRetrying(container="accounts", destination="full", waiting=1, cause=full, refusal=None))


async def timer_steps(harness):
    """Return the stored step of each partition."""
    for member in ("slow", "gone", "failing"):
        await harness.seed("members", member, {"id": "member"})
    await harness.run_timers(timedelta(days=1), "billing")

    store = harness._sandbox.stores["members"].memory
    member = await store.read("gone", "member")
    await store.commit("gone", [lib.Delete("member", member.etag)])
    await harness.run_timers(timedelta(hours=2), "billing")

    for _ in range(2):
        await crash(harness.run_timers(timedelta(days=1), "report"))
        await harness.advance(timedelta(hours=1))

    steps = [step for timer in ("billing", "report") for step in (await Record.read(store, timer)).steps()]
    return {
        step.partition or "crashed": step.model_dump(mode="json", exclude_defaults=True, by_alias=True)
        for step in steps
    }


async def responses(harness):
    """Return the `detail` of each response."""
    valid = {"account": "a", "at": 1}
    requests = {
        "no key": (valid, ""),
        "no body": (b"", "key"),
        "binary": (b"\0", "key"),
        "partition": (valid | {"account": 1.5}, "key"),
        "far future": (valid | {"at": "2236-02-07T06:28:00Z"}, "key"),
    }
    details = {}
    for case, (body, key) in requests.items():
        response = await harness.request("POST", "addresses", body, idempotency_key=key)
        details[case] = (response.json() or {}).get("detail")
    return details


def parked_row(rejected):
    event = ParkedEvent(
        consumer="hub",
        position=Position(hub="hub", partition="0", sequence_number=1),
        delivery=lib.Delivery(source="hub", message_id="1", body=b"{}"),
        reason=rejected.reason,
        description=rejected.description,
    )
    return {name: value for name, value in row_of(event).entity.items() if name.startswith(("Reason", "Description"))}


class Log(logging.Handler):
    """Keeps each message's first record of each event."""

    def __init__(self):
        super().__init__()
        self.records = {}

    def emit(self, record):
        fields = vars(record)
        if "error" in fields or "description" in fields:
            kept = {name: fields[name] for name in ("error", "description", "code", "summary") if name in fields}
            subject = fields.get("destination") or fields.get("messageId")
            self.records.setdefault(f"{fields.get('outcome', fields['event'])} {subject}", kept)


def realistic_harness():
    """Return a harness that logs and counts crashes as a deployed app does."""
    customize = Sandbox._customize

    def count_crashes(sandbox, consumer):
        return replace(customize(sandbox, consumer), counts_crashes=consumer.name == "notes")

    with patch("shared.testing.harness.RejectionLog", lambda: tell), patch.object(Sandbox, "_customize", count_crashes):
        return Harness(app, real_effects=True, now=START)


async def failures():
    log = Log()
    logging.getLogger("idempotency").addHandler(log)
    harness = realistic_harness()

    rejected = await rejections(harness)
    letters = {case: settlement_of(outcomes) for case, outcomes in rejected.items()}
    claims = await claims_of_calls(harness, ("overtaken", "unaccounted", "in-doubt")) | await stopped_keys(harness)
    await retried_failures(harness)
    return {
        "deadLetters": {case: [letter.reason, letter.description] for case, letter in letters.items()},
        "parkedRows": {case: parked_row(outcomes[0]) for case, outcomes in rejected.items() if len(outcomes) == 1},
        "claims": claims,
        "log": dict(log.records),
        "timerSteps": await timer_steps(harness),
        "responses": await responses(harness),
    }


if __name__ == "__main__":
    print(json.dumps(asyncio.run(failures()), indent=1))  # noqa: T201
