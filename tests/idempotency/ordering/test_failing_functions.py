"""A session keeps its order while a function that reads its messages, such as `partition`, fails."""

from dataclasses import replace
from datetime import timedelta
from math import inf

import pytest

from shared.idempotency import BodyField, Holding, Malformed, Refused, SessionSettings, TransientFailure
from shared.idempotency.config.routing import Routing
from shared.idempotency.ordering.missing import naming
from shared.operations.failed_messages.identification import key_of
from tests.support.counter import Bench, delivery

LAST = 3


def message(id, attempt=1, **body):
    return replace(delivery({"amount": 1} | body, message_id=id, attempt=attempt), session_id="1")


class Flaky:
    """A function of the app that can be told to fail."""

    def __init__(self, function=lambda delivery: delivery.session_id):
        self._function = function
        self.fail(0)

    def fail(self, calls, error=RuntimeError, *, after=0):
        self._calls = -after
        self._failures = calls
        self._error = error

    def __call__(self, delivery):
        self._calls += 1
        if 0 < self._calls <= self._failures:
            raise self._error("A secret.")
        return self._function(delivery)


def steps(bench=None, **options):
    async def handle(message, work):
        if not message["amount"]:
            raise Refused("No amount.")

    return (bench or Bench()).consumer(handler=handle, sessions=SessionSettings(LAST), **options)


async def send(consumer, delivery, **options):
    outcome = await consumer.consume(delivery, **options)
    return getattr(outcome, "reason", type(outcome).__name__)


@pytest.mark.parametrize("error", [RuntimeError, SystemExit])
async def test_a_gap_from_a_database_outage_is_written_although_the_next_partition_is_unreadable(error):
    bench = Bench()
    consumer = steps(bench, partition=Flaky())
    bench.store.on_commit = [TransientFailure("Down.")] * 100
    with pytest.raises(TransientFailure):
        await send(consumer, message("1", LAST), retry_budget=0)

    bench.store.on_commit = []
    consumer.handlers[0].partition.fail(2, error)
    assert await send(consumer, message("2")) == "Blocked"


@pytest.mark.parametrize(("calls", "after"), [(2, 0), (inf, 1)], ids=["after the run", "before the run"])
async def test_a_last_delivery_leaves_a_gap_if_its_partition_is_read_once(calls, after):
    consumer = steps(partition=Flaky())
    consumer.handlers[0].partition.fail(calls, TransientFailure, after=after)
    assert await send(consumer, message("1", LAST), retry_budget=0) == "Failed"

    consumer.handlers[0].partition.fail(0)
    assert await send(consumer, message("2")) == "Blocked"


@pytest.mark.parametrize("error", [TransientFailure, ConnectionError, TimeoutError])
async def test_an_invalid_message_is_redelivered_until_its_partition_can_be_read(error):
    consumer = steps(partition=Flaky())
    consumer.handlers[0].partition.fail(inf, error)
    with pytest.raises(TransientFailure, match="cannot be recorded") as raised:
        await send(consumer, message(None))
    assert sum(consumer.clock.slept) > 20
    assert "secret" not in str(raised.value)

    consumer.handlers[0].partition.fail(3, error)
    assert await send(consumer, message(None, attempt=2)) == "NoStableKey"
    assert await send(consumer, message("2")) == "Blocked"


@pytest.mark.parametrize(
    ("error", "rejected", "reason"),
    [
        (KeyError, message(None), "NoStableKey"),
        (TransientFailure, message(None, LAST), "NoStableKey"),
        (TransientFailure, message("1"), "Failed"),
    ],
    ids=["no outage", "last delivery", "retried for long enough"],
)
async def test_a_partition_that_stays_unreadable_does_not_prevent_a_rejection(error, rejected, reason):
    consumer = steps(partition=Flaky(), holding=Holding(longest=timedelta(seconds=1)))
    consumer.handlers[0].partition.fail(inf, error)
    assert await send(consumer, rejected) == reason


async def test_a_gap_is_recorded_where_the_handler_ran_and_not_in_a_guessed_partition():
    def partition(delivery):
        return "as sent" if delivery.subject == "salvaged" else validated(delivery)

    validated = Flaky()
    consumer = steps(partition=partition, salvage=lambda delivery: replace(delivery, subject="salvaged"))
    validated.fail(1)
    assert await send(consumer, message("1", amount=0)) == "Refused"
    assert await send(consumer, message("2")) == "Blocked"


async def test_an_ignored_message_fills_no_gap_although_its_type_could_not_be_read_at_first():
    type_of = Flaky(BodyField("type"))
    consumer = steps(routing=Routing([{"step"}], subject_from=type_of, ignore=["note"]))
    assert await send(consumer, message("shared", type="step", amount=0)) == "Refused"

    type_of.fail(1)
    assert await send(consumer, message("shared", type="note")) == "Ignored"
    assert await send(consumer, message("2", type="step")) == "Blocked"


async def test_a_successor_with_the_same_id_fills_no_gap_if_its_identity_can_be_read_only_once():
    consumer = steps(identity=Flaky(BodyField("step")), valid_fields=lambda delivery: delivery)
    consumer.handlers[0].identity.fail(1, Malformed)
    assert await send(consumer, message("shared", step="pick")) == "Malformed"

    consumer.handlers[0].identity.fail(inf, after=1)
    assert await send(consumer, message("shared", step="pack")) == "Blocked"


async def test_a_copy_without_an_id_that_failed_unidentified_fills_its_gap_as_a_duplicate():
    consumer = steps(identity=Flaky(BodyField("step")))
    pick = message(None, LAST, step="pick")
    await send(consumer, pick)
    consumer.handlers[0].identity.fail(inf)
    assert await send(consumer, pick) == "Failed"

    consumer.handlers[0].identity.fail(0)
    resubmitted = replace(pick, message_id="copy", properties=naming(key_of(consumer, pick).digest, pick))
    assert await send(consumer, resubmitted) == "Duplicate"
    assert await send(consumer, message(None, step="pack")) == "Processed"
