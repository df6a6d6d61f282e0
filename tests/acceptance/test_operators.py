"""What operators do on the command line, with the whole stack: found, mended, sent again, and never done twice."""

from collections.abc import AsyncGenerator, Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from azure.servicebus import ServiceBusMessage
from azure.servicebus.aio import ServiceBusClient

from shared.idempotency import DeduplicationKey, Fingerprint, Marker, Uncertain
from shared.idempotency.proof.claims import Claim, EffectRecord
from shared.operations.dead_letters import DeadLetters
from shared.operations.errors import ServiceUnavailable
from shared.operations.failed_messages import FailedMessage, OpenMessage
from shared.operations.status import SOURCES
from tests import examples
from tests.event_batches import movement_body
from tests.examples import place_order_body
from tests.terminal import Terminal

from .desk import Desk
from .orders import ONE_EFFECT, effects, place
from .test_sessions import STEPS, step_body, steps_of
from .test_sessions import place as place_orders

pytestmark = pytest.mark.asyncio(loop_scope="session")

WHY = ("--why", "The shop has said what it meant.")


class Operator(Terminal):
    async def types(self, *words: str) -> tuple[int, str]:
        """Run a command; its exit status and what it printed."""
        ran = await self(*words)
        return ran.code, ran.out + ran.err


@pytest.fixture
def operator(stack, tmp_path) -> Operator:
    return Operator(tmp_path, stack.services.settings(), "function_app")


async def dead(desk: Desk, body: bytes, message_id: str) -> None:
    """Send an order that ends in the dead letters."""
    await desk.resend("orders", body, message_id)
    await desk.until_quiet()


async def test_a_mended_order_is_placed_although_the_broker_has_seen_its_id(desk, operator, tmp_path):
    """Found, shown, refused as it is, mended, sent again inside the detection window: the order is there, the dead
    letter is gone."""
    await dead(desk, place_order_body("OP1", lines=0), "OP1/placed")
    _, said = await operator.types("dead-letters", "list", "--consumer", "place_order", "--message-id", "OP1/placed")
    assert "Malformed" in said
    name = next(word for word in said.split() if word.startswith("place_order:"))
    assert "OP1/placed" in (await operator.types("dead-letters", "show", name))[1]
    status, said = await operator.types("dead-letters", "resubmit", name, *WHY)
    assert (status, "Malformed" in said) == (1, True), "it would only come back"
    (mended := tmp_path / "body").write_bytes(place_order_body("OP1"))
    assert await operator.types("dead-letters", "resubmit", name, "--body", str(mended), "--dry-run")
    assert await effects(desk, "OP1") == {}
    status, said = await operator.types("dead-letters", "resubmit", name, "--body", str(mended), *WHY)
    assert (status, "1 resubmitted" in said) == (0, True)
    await desk.until_quiet()
    assert await effects(desk, "OP1") == ONE_EFFECT
    assert await desk.dead_letters("orders", "OP1/placed") == []


async def test_another_order_under_a_used_id_goes_only_under_a_new_one(desk, operator):
    """Whoever reused the id is told so before anything is sent."""
    await place(desk, "OP2")
    await desk.until_quiet()
    await dead(desk, place_order_body("OP2", lines=1), "OP2/placed")
    which = ("dead-letters", "resubmit", "--consumer", "place_order", "--message-id", "OP2/placed")
    status, said = await operator.types(*which, *WHY)
    assert (status, "FingerprintMismatch" in said) == (1, True)
    status, said = await operator.types(*which, "--new-id", "OP2-b/placed", *WHY)
    assert (status, "IdentityMismatch" in said) == (1, True), "the body still tells of the other order"
    assert await effects(desk, "OP2") == ONE_EFFECT
    assert len(await desk.dead_letters("orders", "OP2/placed")) == 1


class Dying(DeadLetters):
    """Its operator is gone as soon as the first letter is sent."""

    async def open(self, letters: Sequence[FailedMessage], *, lock: bool) -> AsyncGenerator[Sequence[OpenMessage]]:
        async def die(state: str) -> None:
            raise ServiceUnavailable("Gone.")

        async for batch in super().open(letters, lock=lock):
            yield [replace(each, remove=die) for each in batch]


async def test_an_operator_dies_between_sending_and_removing(desk, operator, tmp_path, monkeypatch):
    """The letter is still there, and so is the order, once: whoever comes next only takes the letter off."""
    await dead(desk, place_order_body("OP3", lines=0), "OP3/placed")
    (mended := tmp_path / "body").write_bytes(place_order_body("OP3"))
    which = ("dead-letters", "resubmit", "--consumer", "place_order", "--message-id", "OP3/placed")
    with monkeypatch.context() as patch:
        patch.setitem(SOURCES, "dead-letters", Dying)
        assert (await operator.types(*which, "--body", str(mended), *WHY))[0] == 3
    assert len(await desk.dead_letters("orders", "OP3/placed")) == 1
    await operator(*which, "--body", mended, *WHY, times=2)  # two who have heard of it at once
    await desk.until_quiet()
    assert await effects(desk, "OP3") == ONE_EFFECT
    assert await desk.dead_letters("orders", "OP3/placed") == []


async def test_what_one_subscriber_missed_is_sent_to_it_alone(desk, operator, tmp_path):
    """News that two subscribers could not read is mended for one of them: the other hears nothing."""
    news = examples.order_placed("OP4")
    unreadable = ServiceBusMessage(
        b"{", message_id="news-OP4", subject="OrderPlaced", application_properties=dict(news.properties)
    )
    connection = operator.settings["ServiceBusConnection"]
    async with (
        ServiceBusClient.from_connection_string(connection) as client,
        client.get_topic_sender("order-events") as topic,
    ):
        await topic.send_messages(unreadable)
    await desk.until_quiet()
    (mended := tmp_path / "body").write_bytes(news.body)
    which = ("dead-letters", "resubmit", "--consumer", "notify_customer", "--message-id", "news-OP4")
    assert (await operator.types(*which, "--body", str(mended), *WHY))[0] == 0
    await desk.until_quiet()
    assert await effects(desk, "OP4") == {"notification": 1, "marker": 1}
    assert "charge_payment:" in (await operator.types("dead-letters", "list", "--message-id", "news-OP4"))[1]


async def test_a_parked_event_is_mended_and_its_row_says_so(desk, stream, operator, tmp_path):
    """It counts once, and is not among those that wait for a person any more."""
    await stream.send("OP5", [("m-OP5", movement_body("m-OP5", "OP5", quantity="much"))])
    await stream.until_read()
    which = ("--consumer", "record_movement", "--message-id", "m-OP5")
    assert "Malformed" in (await operator.types("parked", "list", *which))[1]
    (mended := tmp_path / "body").write_bytes(movement_body("m-OP5", "OP5"))
    status, said = await operator.types("parked", "resubmit", *which, "--body", str(mended), *WHY)
    assert (status, "1 resubmitted" in said) == (0, True)
    await stream.until_read()
    assert [each["sum"] for each in (await desk.documents("stock", "OP5"))["level"]] == ["-3.5"]
    assert "No messages" in (await operator.types("parked", "list", *which))[1]
    assert "Resubmitted" in (await operator.types("parked", "list", *which, "--settled"))[1]


async def test_the_story_of_an_order_is_told_from_its_message_or_its_id(desk, operator):
    """Done when and by which delivery, what was published, who heard of it, and the charge that it caused."""
    await place(desk, "OP6")
    await desk.until_quiet()
    (marker,) = [
        each["marker"]
        for each in (await desk.documents("orders", "OP6"))["marker"]
        if each["marker"]["consumer"] == "place_order"
    ]
    for asked in ("OP6/placed", "OP6", marker["key"]):
        status, said = await operator.types("explain", asked)
        assert status == 0
        for told in ("notify_customer", "effect charge", "sent", "order OP6", marker["attemptId"]):
            assert told in said, asked
    assert (await operator.types("explain", "OP6/never"))[0] == 1


async def test_a_line_that_stopped_goes_on_in_its_order(desk, operator, tmp_path):
    """The first step could not be read, and the others wait behind it: it is mended, then they follow."""
    await place_orders(desk, "OP7")
    for step, body in (("picked", b"{"), ("packed", None), ("shipped", None)):
        await desk.send("order-steps", body or step_body("OP7", step), f"OP7/{step}", session_id="OP7")
    await desk.until_quiet()
    status, said = await operator.types("lines", "list")
    assert (status, "OP7/picked (Malformed)" in said) == (1, True)
    assert "Blocked" in (await operator.types("needs-a-person"))[1]
    (mended := tmp_path / "body").write_bytes(step_body("OP7", "picked"))
    which = ("dead-letters", "resubmit", "--consumer", "advance_order")
    assert (await operator.types(*which, "--message-id", "OP7/picked", "--body", str(mended), *WHY))[0] == 0
    await desk.until_quiet()
    assert (await operator.types(*which, "--reason", "Blocked", *WHY))[0] == 0
    await desk.until_quiet()
    assert await steps_of(desk, "OP7") == STEPS
    assert "OP7" not in (await operator.types("lines", "list"))[1]


async def test_a_published_message_that_was_parked_is_sent_again(desk, operator):
    """Its destination is there by now: its readers hear of the order."""
    await desk.hold_feed("orders")
    await place(desk, "OP8")

    async def staged() -> list[dict[str, Any]]:
        return (await desk.documents("orders", "OP8")).get("outbox", [])

    [message] = await desk.until(staged)
    del message["unsent"]
    judged = {"reason": "NoSuchDestination", "description": "Not yet.", "at": "2026-01-31T12:00:00+00:00"}
    await desk.database.get_container_client("orders").upsert_item({**message, "parked": judged})
    await desk.let_go()
    await desk.until_quiet()
    status, said = await operator.types("outbox", "list")
    assert (status, "NoSuchDestination" in said) == (1, True)
    name = message["id"].removeprefix("outbox-")
    assert (await operator.types("outbox", "send", name, *WHY))[0] == 0
    await desk.until_quiet()
    assert await effects(desk, "OP8") == ONE_EFFECT
    assert "was not found" in (await operator.types("outbox", "send", name, *WHY))[1]


async def test_a_charge_of_unknown_end_is_resolved_by_who_has_asked(desk, operator):
    """It was not made: the message may go on, and nobody is charged by saying so."""
    now = datetime.now(UTC) - timedelta(minutes=1)
    key = DeduplicationKey.of("charge_payment", "order-events", "news-OP9")
    marker = Marker(
        key=key.digest,
        consumer=key.consumer,
        source=key.source,
        message_id=key.text,
        fingerprint=Fingerprint.of(b""),
        attempt_id="a",
        delivery_attempt=1,
        processed_at=now,
        result=None,
        effects={"charge": EffectRecord(begun_at=now)},
        claim=Claim(until=now, refusal=Uncertain("Ask the provider.")),
    )
    document = {"id": f"marker-{key.digest}", "type": "marker", "orderId": "OP9", "marker": marker.to_json()}
    orders = desk.database.get_container_client("orders")
    await orders.upsert_item({**document, "claimedUntil": now.timestamp()})
    assert "Ask the provider." in (await operator.types("claims", "list"))[1]
    which = ("claims", "resolve", key.digest, "charge", "--not-done")
    assert (await operator.types(*which, "--dry-run"))[0] == 0
    assert (await operator.types(*which, *WHY))[0] == 0
    [left] = (await desk.documents("orders", "OP9"))["marker"]
    assert (left["marker"]["claim"]["refusal"], "effects" in left["marker"]) == (None, False)
    assert (await operator.types(*which, *WHY))[0] == 2, "a second click"


async def test_the_local_stack_is_in_good_health(desk, operator):
    """Every line says so, and no probe is left."""
    status, said = await operator.types("doctor")
    assert (status, "BAD" in said, said.count("ok ") > len(desk.senders)) == (0, False, True), said
    for container in ("orders", "customers", "stock", "prices"):
        probes = desk.database.get_container_client(container).query_items("SELECT * FROM c WHERE c.type = 'probe'")
        assert [probe async for probe in probes] == []
