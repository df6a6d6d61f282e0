"""`Harness` holds a session behind its failing message."""

import asyncio
from datetime import timedelta

import pytest

from shared.app import IdempotentApp, Topology
from shared.idempotency import Busy, Effect, Processed, Refused, TransientFailure
from shared.testing import Harness

from .apps import bank, body


class Parcels:
    """An app that records each parcel's scans in order. The scans in `failing` raise their exception."""

    def __init__(self):
        self.failing = {}
        self.attempts = []
        app = IdempotentApp(database="d", topology=Topology.from_json({}))
        parcels = app.container("parcels", partition_key="/parcel")
        scans = app.queue("scans")

        @app.on_queue("scans", container=parcels, partition="parcel", sessions=True)
        async def scan(message: dict, work):
            self.attempts.append((message["at"], work.delivery.attempt))
            if message["at"] in self.failing:
                raise self.failing[message["at"]]
            route = await work.get("route") or {"id": "route", "stops": []}
            work.upsert(route | {"stops": [*route["stops"], message["at"]]})

        @app.on_queue("tours", container=parcels, partition="parcel", publishes=[scans])
        async def tour(message: dict, work):
            for stop in message["stops"]:
                work.publish(scans.message({"parcel": "p1", "at": stop}, session_id="van-p1"))

        self.harness = Harness(app)

    def scan(self, at, parcel="p1"):
        return self.harness.send("scans", {"parcel": parcel, "at": at}, message_id=at, session_id=f"van-{parcel}")

    def tour(self, *stops):
        return self.harness.send("tours", {"parcel": "p1", "stops": stops})

    async def stops(self):
        return (await self.harness.get("parcels", "p1", "route") or {}).get("stops", [])


async def held(error):
    parcels = Parcels()
    parcels.failing["depot"] = error
    with pytest.raises(type(error)):
        await parcels.scan("depot")
    return parcels


@pytest.mark.parametrize("error", [TransientFailure("The map service is down."), KeyError("zone")])
async def test_a_later_message_waits_until_the_failing_one_is_redelivered(error):
    parcels = await held(error)
    with pytest.raises(type(error)):
        await parcels.scan("door")
    assert await parcels.stops() == []

    parcels.failing.clear()
    assert await parcels.harness.redeliver("depot") == Processed(None)
    assert await parcels.stops() == ["depot", "door"]


async def test_the_next_message_makes_the_harness_retry_the_failed_one_first():
    parcels = await held(KeyError("zone"))
    parcels.failing.clear()

    assert await parcels.scan("door") == Processed(None)
    assert parcels.attempts == [("depot", 1), ("depot", 2), ("door", 1)]


async def test_another_session_is_not_held():
    parcels = await held(KeyError("zone"))
    assert await parcels.scan("door", parcel="p2") == Processed(None)


async def test_the_failure_of_a_message_that_waited_is_raised():
    parcels = await held(KeyError("zone"))
    with pytest.raises(KeyError):
        await parcels.scan("door")

    parcels.failing = {"door": ZeroDivisionError()}
    with pytest.raises(ZeroDivisionError):
        await parcels.harness.redeliver("depot")


async def test_a_rejected_message_is_not_delivered_again():
    parcels = Parcels()
    parcels.failing["depot"] = Refused("No such depot.")
    await parcels.scan("depot")
    await parcels.scan("door")
    assert parcels.attempts.count(("depot", 2)) == 0


async def test_published_messages_wait_without_failing_later_calls():
    parcels = Parcels()
    parcels.failing["depot"] = KeyError("zone")
    with pytest.raises(KeyError):
        await parcels.tour("depot", "hub")
    await parcels.tour("van")
    assert await parcels.stops() == []

    parcels.failing.clear()
    await parcels.tour("door")
    assert await parcels.stops() == ["depot", "hub", "van", "door"]


async def test_the_first_failure_of_a_published_message_that_waited_fails_the_later_call():
    parcels = Parcels()
    parcels.failing["depot"] = KeyError("zone")
    with pytest.raises(KeyError):
        await parcels.tour("depot", "hub")
    await parcels.tour("van")

    parcels.failing = {"hub": ZeroDivisionError()}
    with pytest.raises(ZeroDivisionError):
        await parcels.tour("door")


async def test_a_message_that_another_worker_has_claimed_holds_its_session():
    app, options = bank(topology=Topology.from_json({}))
    slow = Effect(name="charge", deadline=timedelta(hours=2))

    @app.on_queue("in", **options, sessions=True, identity="cents", effects=[slow])
    async def pay(message: dict, work):
        await work.effect("charge", lambda _: asyncio.sleep(3600), request=message)

    harness = Harness(app, real_effects=True)

    async def in_another_session():
        return [await harness.send("in", body(cents), session_id="second") for cents in (5, 7)]

    _, outcomes = await asyncio.gather(harness.send("in", body(5), session_id="first"), in_another_session())
    assert [type(outcome) for outcome in outcomes] == [Busy, Busy]
    assert len(harness.calls("charge")) == 1
