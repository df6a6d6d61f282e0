"""A version that is a time in the far future is rejected, because it would make all later messages stale."""

import json
import re
from datetime import UTC, date, datetime, timedelta, timezone

import pytest

from shared.app import Adapters, IdempotentApp, Runtime
from shared.idempotency import Delivery, Duplicate, Processed, Reason, Rejected, Stale, State, Versions
from shared.idempotency.ordering.versions import FAR_FUTURE
from shared.stores.memory import MemoryStore
from shared.testing import Harness
from tests.support.clock import ManualClock
from tests.support.counter import kinds
from tests.support.time_zones import INDIA, in_time_zone

NOW = datetime(2100, 3, 5, 12, tzinfo=UTC)
"""The consumer's clock, which is ahead of any machine's."""
HOUR, DAY, YEAR = timedelta(hours=1), timedelta(days=1), timedelta(days=365)
FORMS = {
    "datetime": lambda time: time,
    "datetime with another offset": lambda time: time.astimezone(timezone(-9 * HOUR)),
    "datetime without an offset": lambda time: time.replace(tzinfo=None),
    "text": lambda time: time.astimezone(timezone(5 * HOUR)).isoformat(),
    "text without an offset": lambda time: time.replace(tzinfo=None).isoformat(" "),
}
EACH_FORM = pytest.mark.parametrize("form", FORMS.values(), ids=FORMS)
EACH_CONSUMER = pytest.mark.parametrize(
    ("trigger", "is_state"),
    [("queue", False), ("event_hub", False), ("queue", True), ("event_hub", True)],
    ids=["versions on a queue", "versions on a hub", "states on a queue", "states on a hub"],
)


class Fleet:
    """Keeps the street of a van. `version_of` converts a reading's time to its version."""

    def __init__(self, trigger, is_state, version_of=FORMS["datetime"], **options):
        self.clock = ManualClock()
        self.clock.moment = NOW
        self._store = MemoryStore("depot", self.clock)
        self._declaration = trigger, is_state, options
        self.deploy(version_of)

    def deploy(self, version_of):
        trigger, is_state, options = self._declaration
        app = IdempotentApp(database="fleet")
        declare = getattr(app, f"on_{trigger}")
        common = {"container": app.container("vans", partition_key="/depot"), "partition": "depot", **options}

        def version_in(reading):
            return version_of(datetime.fromisoformat(reading["at"]))

        def locate(reading: dict) -> State:
            return State({"id": "van", "street": reading["street"]}, version_in(reading))

        async def move(reading: dict, work):
            work.upsert({"id": "van", "street": reading["street"]})

        if is_state:
            declare("readings", latest_state=True, **common)(locate)
        else:
            versions = Versions(lambda delivery: version_in(json.loads(delivery.body)), entity="van")
            declare("readings", versions=versions, **common)(move)

        adapters = Adapters(store=lambda _: self._store, clock=self.clock, hook=lambda _: None)
        [declared] = Runtime(app, {}, adapters).consumers.values()
        self.consumer = declared.consumer

    async def send(self, street, at):
        return await self.consumer.consume(reading(street, at))

    async def street(self):
        return (await self._store.read("north", "van")).body["street"]


def reading(street, at):
    body = json.dumps({"depot": "north", "van": "v1", "street": street, "at": at.isoformat()}).encode()
    return Delivery(source="readings", message_id=street, body=body, session_id="north:v1")


def is_far_future(outcome):
    return isinstance(outcome, Rejected) and outcome.reason is Reason.REFUSED and FAR_FUTURE in outcome.description


@EACH_CONSUMER
@EACH_FORM
async def test_one_wrong_clock_does_not_silence_an_entity(trigger, is_state, form):
    fleet = Fleet(trigger, is_state, form)
    assert await fleet.send("first", NOW - HOUR) == Processed(None)
    assert is_far_future(await fleet.send("wrong", NOW + 10 * YEAR))
    assert await fleet.send("last", NOW) == Processed(None)
    assert await fleet.street() == "last"


@EACH_CONSUMER
@EACH_FORM
async def test_a_time_may_be_one_day_ahead(trigger, is_state, form):
    fleet = Fleet(trigger, is_state, form)
    assert is_far_future(await fleet.send("beyond", NOW + DAY + timedelta(seconds=1)))
    assert await fleet.send("within", NOW + DAY) == Processed(None)


@EACH_CONSUMER
async def test_the_rest_of_a_batch_is_applied(trigger, is_state):
    fleet = Fleet(trigger, is_state)
    outcomes = await fleet.consumer.consume_all([reading("wrong", datetime.max), reading("right", NOW)])
    assert kinds(outcomes) == [Rejected, Processed]
    assert await fleet.street() == "right"


@EACH_CONSUMER
async def test_the_machines_clock_counts_if_the_consumers_is_behind(trigger, is_state):
    fleet = Fleet(trigger, is_state)
    fleet.clock.moment = datetime(2001, 1, 1, tzinfo=UTC)
    assert await fleet.send("today", datetime.now(UTC)) == Processed(None)
    assert is_far_future(await fleet.send("next year", datetime.now(UTC) + YEAR))


@pytest.mark.parametrize("is_state", [False, True])
@pytest.mark.parametrize("form", [datetime.date, lambda time: date.isoformat(time.date())], ids=["date", "text"])
async def test_a_date_without_a_time_is_no_version(is_state, form):
    outcome = await Fleet("queue", is_state, form).send("wrong", NOW + YEAR)
    assert outcome.reason is (Reason.MALFORMED if is_state else Reason.NO_STABLE_KEY)


async def test_a_session_waits_for_the_corrected_message():
    fleet = Fleet("queue", False, sessions=True)
    assert is_far_future(await fleet.send("wrong", NOW + YEAR))
    assert (await fleet.send("last", NOW)).reason is Reason.BLOCKED

    assert await fleet.send("wrong", NOW - HOUR) == Processed(None)
    assert await fleet.send("last", NOW) == Processed(None)


@EACH_CONSUMER
async def test_a_copy_of_a_time_that_is_already_stored_is_not_rejected(trigger, is_state):
    fleet = Fleet(trigger, is_state)
    fleet.clock.moment = NOW + 2 * YEAR
    for street, at in (("first", NOW + YEAR), ("second", NOW + 2 * YEAR)):
        assert await fleet.send(street, at) == Processed(None)

    fleet.clock.moment = NOW
    fleet.deploy(FORMS["datetime"])
    copies = [await fleet.send("first", NOW + YEAR), await fleet.send("second", NOW + 2 * YEAR)]
    assert kinds(copies) == [Stale if is_state else Duplicate] * 2
    assert is_far_future(await fleet.send("third", NOW + 3 * YEAR))


@pytest.fixture
def far_from_utc():
    """Make a time without an offset mean something else to Python than to the library."""
    with in_time_zone(INDIA):
        yield


@EACH_CONSUMER
@EACH_FORM
@pytest.mark.usefixtures("far_from_utc")
async def test_the_errors_line_accepts_such_times_and_keeps_the_stored_version(trigger, is_state, form):
    fleet = Fleet(trigger, is_state, form)
    microsecond = timedelta(microseconds=1)
    await fleet.send("stored", NOW)
    rejected = await fleet.send("planned", NOW + YEAR)
    [line] = re.findall(r"`(round\(.*?)`", rejected.description)

    def as_advised(time):
        version = form(time)
        time = datetime.fromisoformat(version) if isinstance(version, str) else version
        return eval(line, {"time": time, "UTC": UTC})  # noqa: S307

    fleet.deploy(as_advised)
    assert isinstance(await fleet.send("just older", NOW - microsecond), Stale)
    assert await fleet.send("just newer", NOW + microsecond) == Processed(None)
    assert await fleet.send("planned", NOW + YEAR) == Processed(None)


async def test_a_client_is_told_about_its_clock_but_gets_no_code():
    app = IdempotentApp(database="fleet")
    vans = app.container("vans", partition_key="/depot")

    @app.on_http("depots/{depot}/readings", container=vans, partition="depot", versions=Versions("at", entity="van"))
    async def locate(reading: dict, work):
        work.upsert({"id": reading["van"]})

    reading = {"van": "v1", "at": NOW.isoformat()}
    response = await Harness(app).request("POST", "depots/d1/readings", reading, idempotency_key="k")

    assert response.status_code == 422
    assert json.loads(response.body)["detail"] == f"{FAR_FUTURE} Correct the producer's clock."
