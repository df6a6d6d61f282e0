"""What a message lacks or breaks is a rejection, whichever part of a declaration finds it, alone and in a batch."""

from dataclasses import replace
from decimal import Decimal

import pytest

from shared.idempotency import (
    Conflict,
    Duplicate,
    EntityAsMarker,
    NoStableKey,
    Processed,
    Reason,
    Rejected,
    TransientFailure,
)
from shared.idempotency.markers.marker import SCHEMA, Marker
from tests.support.counter import Bench, add, delivery, entity_bench, kinds

UNUSABLE = [None, "", "\ud800", 7, 1.5, True, [], {}]


async def ends(bench: Bench, **changes):
    """How a bad message between two good ones ends, alone and in a batch."""
    consumer = bench.consumer(**changes)
    outcomes = [await consumer.consume(delivery(message_id="bad"))]
    batch = [delivery({"amount": n}, message_id=id) for n, id in ((1, "g1"), (5, "bad"), (2, "g2"))]
    first, bad, last = await consumer.consume_all(batch)
    assert kinds([first, last]) == [Processed] * 2
    return [*outcomes, bad]


@pytest.mark.parametrize("returned", UNUSABLE)
async def test_a_partition_that_cannot_be_one(inbox, returned):
    """Nothing, no text, or a text that cannot be stored: the message names no partition."""
    bad, again = await ends(inbox, partition=lambda d: returned if d.message_id == "bad" else "1")
    assert bad.reason is again.reason is Reason.NO_STABLE_KEY


async def test_a_partition_that_is_too_long(inbox):
    """2,048 bytes are the limit of the database."""
    bad, again = await ends(inbox, partition=lambda d: "x" * 2049 if d.message_id == "bad" else "1")
    assert bad.reason is again.reason is Reason.TOO_LARGE


@pytest.mark.parametrize("returned", [*UNUSABLE, "EUR/MWh", "x" * 256, "marker-1"])
async def test_an_entity_that_cannot_be_one(returned):
    """Nor an id with characters that cannot be read back, too long a one, or a marker's."""
    bench = entity_bench()

    async def open_many(message, work):
        work.create({"id": {1: "g1", 2: "g2"}[message["amount"]]})

    placement = EntityAsMarker(lambda d: returned if d.message_id == "bad" else d.message_id)
    bad, again = await ends(bench, placement=placement, handler=open_many)
    assert bad.reason is again.reason is Reason.NO_STABLE_KEY


@pytest.mark.parametrize("returned", [*UNUSABLE[:3], 1.5, True, [], {}, ("a", None)])
async def test_an_identity_that_cannot_be_one(inbox, returned):
    """Missing, empty, not encodable, or a JSON value that is no id."""
    bad, again = await ends(inbox, identity=lambda d: returned if d.message_id == "bad" else d.message_id)
    assert bad.reason is again.reason is Reason.NO_STABLE_KEY


@pytest.mark.parametrize("part", ["identity", "partition"])
async def test_any_part_may_reject(inbox, part):
    """By raising a rejection of its own choice."""

    def choose(delivery):
        if delivery.message_id == "bad":
            raise NoStableKey("there is none")
        return delivery.message_id if part == "identity" else "1"

    bad, again = await ends(inbox, **{part: choose})
    assert bad == again == Rejected(Reason.NO_STABLE_KEY, "there is none")


@pytest.mark.parametrize("part", ["identity", "partition"])
async def test_what_no_message_can_have_brought_is_a_programming_error(inbox, part):
    """JSON has no Decimal: the declaration is wrong, and no message is rejected for it."""
    with pytest.raises(TypeError, match="Decimal"):
        await inbox.consumer(**{part: lambda _: Decimal(7)}).consume(delivery())


async def test_text_that_cannot_be_stored_in_a_document_or_a_result(inbox):
    """Half of a surrogate pair that a handler took from a message."""
    written = {"document": {"id": "d", "text": "\ud800"}, "result": {"id": "d"}}
    for where in ("document", "result"):

        async def handler(message, work, where=where):
            if message["amount"] != 5:
                return await add(message, work)
            work.create(written["document"] if where == "document" else {"id": "d"})
            return "\ud800" if where == "result" else None

        bad, again = await ends(Bench(), handler=handler)
        assert bad.reason is again.reason is Reason.MALFORMED


@pytest.mark.parametrize(
    ("fields", "cause"),
    [
        ({"ttl": 0}, "time to live"),
        ({"ttl": 604800.0}, "must be an `int`"),
        ({"ttl": "secret"}, "time to live"),
        ({"_etag": "secret"}, "_etag"),
        ({"marker": "secret"}, "'marker'"),
        ({"account": "secret"}, "another account"),
        ({"id": ""}, "missing or empty"),
        ({"id": 7}, "must be a string"),
        ({"id": "marker-1"}, "belong to the library"),
        ({"id": "a/b"}, "contains one of"),
        ({"count": 2**60}, "exceeds 2^53"),
    ],
)
async def test_a_document_that_can_never_be_stored(inbox, fields, cause):
    async def handler(message, work):
        work.upsert({"id": work.delivery.message_id} | (fields if message["amount"] == 5 else {}))

    bad, again = await ends(inbox, handler=handler)
    assert bad.reason is again.reason is Reason.FAILED
    assert cause in bad.description
    assert "secret" not in bad.description


@pytest.mark.parametrize(
    "read",
    [
        lambda store, work: work.get(None),
        lambda store, work: work.find({"count": 2**60}),
        lambda store, work: store.read("", "d"),
        lambda store, work: store.read("2", ""),
        lambda store, work: store.read("2", "a/b"),
        lambda store, work: store.read("2", "x" * 1024),
    ],
)
async def test_a_read_of_what_can_never_be_stored(inbox, read):
    async def handler(message, work):
        if message["amount"] == 5:
            await read(inbox.memory, work)

    bad, again = await ends(inbox, handler=handler)
    assert bad.reason is again.reason is Reason.FAILED


async def test_an_entity_that_would_expire_before_its_marker():
    async def handler(message, work):
        work.create({"id": work.delivery.message_id} | ({"ttl": 60} if message["amount"] == 5 else {}))

    bad, again = await ends(entity_bench(), placement=EntityAsMarker(lambda d: d.message_id), handler=handler)
    assert bad.reason is again.reason is Reason.FAILED


async def test_a_conflict_of_another_store_is_a_programming_error(bench):
    """A handler that writes elsewhere meets a conflict there: nothing of it speaks of our marker."""
    for index in (0, 1):

        async def elsewhere(message, work, index=index):
            raise Conflict("there", index=index)

        with pytest.raises(Conflict):
            await bench.consumer(handler=elsewhere).consume(delivery())


async def test_a_description_is_bounded(bench):
    """Whatever a parser says of a body, nobody reads more than a page of it."""

    def parse(delivery):
        raise NoStableKey("x" * 100_000)

    assert len((await bench.consumer(parse=parse).consume(delivery())).description) == 2_000


@pytest.mark.parametrize(("size", "outcome"), [(1_048_576, Reason.MALFORMED), (1_048_577, Reason.TOO_LARGE)])
async def test_a_body_of_exactly_the_limit_is_read(bench, size, outcome):
    """One mebibyte is within the limit, one byte more is not."""
    assert (await bench.consumer().consume(delivery(raw=b" " * size))).reason is outcome


async def test_what_is_declared_as_meaning_counts(inbox):
    """The same id and body under another subject is another message, unless `meaning` leaves the subject out."""
    consumer = inbox.consumer(meaning=lambda d: (d.subject,))
    placed, cancelled = (delivery_with(subject) for subject in ("placed", "cancelled"))
    await consumer.consume(placed)
    assert (await consumer.consume(cancelled)).reason is Reason.FINGERPRINT_MISMATCH
    other = inbox.consumer(name="other", meaning=lambda _: ())
    await other.consume(placed)
    assert (await other.consume(cancelled)).result == {"total": 10}


def delivery_with(subject: str):
    return replace(delivery(), subject=subject)


async def test_what_the_envelope_says_counts_always(inbox):
    """A CloudEvent's type and subject are told by the transport."""
    consumer = inbox.consumer()
    await consumer.consume(replace(delivery(), meaning=("order.placed", "")))
    outcome = await consumer.consume(replace(delivery(), meaning=("order.cancelled", "")))
    assert outcome.reason is Reason.FINGERPRINT_MISMATCH


async def test_a_meaning_declared_later_is_compared_with_what_was_recorded(inbox):
    """Markers of before compare bodies; what was recorded with a meaning that nobody declares any more is held."""
    placed, cancelled = (delivery_with(subject) for subject in ("placed", "cancelled"))
    await inbox.consumer().consume(placed)
    later = inbox.consumer(meaning=lambda d: (d.subject,))
    assert isinstance(await later.consume(cancelled), Duplicate)
    await later.consume(replace(placed, message_id="m2"))
    with pytest.raises(TransientFailure, match="cannot be compared"):
        await inbox.consumer().consume(replace(placed, message_id="m2"))


@pytest.mark.parametrize("attempt", [1, 2])
async def test_after_a_rollback_markers_of_the_newer_app_still_count(inbox, monkeypatch, attempt):
    """What can be compared is a duplicate; what only the newer app can read is held, neither run again nor rejected."""
    written, schema = Marker.to_json, SCHEMA + 1
    for message_id, changes in (("m1", {"claimed": {"by": "x"}}), ("m2", {"fingerprint": "cbor.v9:1"})):
        with monkeypatch.context() as newer:
            newer.setattr(
                Marker, "to_json", lambda marker, changes=changes: written(marker) | {"schema": schema} | changes
            )
            await inbox.consumer().consume(delivery(message_id=message_id))
    older = inbox.consumer()
    assert isinstance(await older.consume(delivery(message_id="m1", attempt=attempt)), Duplicate)
    with pytest.raises(TransientFailure, match="newer version"):
        await older.consume(delivery(message_id="m2", attempt=attempt))
    assert await inbox.total() == 10
