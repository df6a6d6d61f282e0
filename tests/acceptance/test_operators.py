"""Tests the CLI commands with which an operator finds, fixes and resubmits messages, against the local services."""

from collections.abc import AsyncGenerator, Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from azure.servicebus import ServiceBusMessage
from azure.servicebus.aio import ServiceBusClient

from shared.idempotency import DeduplicationKey, Fingerprint, Marker, Uncertain
from shared.idempotency.markers.claims import Claim, EffectRecord
from shared.operations.errors import ServiceUnavailable
from shared.operations.failed_messages.model import FailedMessage, OpenMessage
from shared.operations.failed_messages.sources.dead_letters import DeadLetters
from shared.operations.status.report import SOURCES
from tests.support import examples
from tests.support.event_batches import movement_body
from tests.support.examples import place_order_body
from tests.support.terminal import Terminal

from .desk import Desk
from .orders import PROCESSED_ONCE, document_counts, place
from .test_sessions import STEPS, step_body, steps_of
from .test_sessions import place as place_orders

pytestmark = pytest.mark.asyncio(loop_scope="session")

WHY = ("--why", "The shop has said what it meant.")


class Operator(Terminal):
    async def run(self, *words: str) -> tuple[int, str]:
        """Run a command, and return its exit status and output."""
        ran = await self(*words)
        return ran.code, ran.out + ran.err


@pytest.fixture
def operator(stack, tmp_path) -> Operator:
    return Operator(tmp_path, stack.services.settings(), "function_app")


async def send_rejected_order(desk: Desk, body: bytes, message_id: str) -> None:
    """Send an order that the app will dead-letter, and wait for that."""
    await desk.resend("orders", body, message_id)
    await desk.until_quiet()


async def test_fixed_order_is_resubmitted_within_the_duplicate_detection_window(desk, operator, tmp_path):
    """The broker has already seen the order's message id, but must not drop the fixed order as a duplicate."""
    await send_rejected_order(desk, place_order_body("OP1", lines=0), "OP1/placed")
    _, output = await operator.run("dead-letters", "list", "--consumer", "place_order", "--message-id", "OP1/placed")
    assert "Malformed" in output
    name = next(word for word in output.split() if word.startswith("place_order:"))
    assert "OP1/placed" in (await operator.run("dead-letters", "show", name))[1]
    status, output = await operator.run("dead-letters", "resubmit", name, *WHY)
    assert (status, "Malformed" in output) == (1, True), "it would only come back"
    (fixed := tmp_path / "body").write_bytes(place_order_body("OP1"))
    assert await operator.run("dead-letters", "resubmit", name, "--body", str(fixed), "--dry-run")
    assert await document_counts(desk, "OP1") == {}
    status, output = await operator.run("dead-letters", "resubmit", name, "--body", str(fixed), *WHY)
    assert (status, "1 resubmitted" in output) == (0, True)
    await desk.until_quiet()
    assert await document_counts(desk, "OP1") == PROCESSED_ONCE
    assert await desk.dead_letters("orders", "OP1/placed") == []


async def test_resubmitting_a_reused_id_is_refused_before_sending(desk, operator):
    """Resubmitting with `--new-id` is refused too, because the order id in the body does not match the new id."""
    await place(desk, "OP2")
    await desk.until_quiet()
    await send_rejected_order(desk, place_order_body("OP2", lines=1), "OP2/placed")
    selection = ("dead-letters", "resubmit", "--consumer", "place_order", "--message-id", "OP2/placed")
    status, output = await operator.run(*selection, *WHY)
    assert (status, "FingerprintMismatch" in output) == (1, True)
    status, output = await operator.run(*selection, "--new-id", "OP2-b/placed", *WHY)
    assert (status, "IdentityMismatch" in output) == (1, True), "the body still tells of the other order"
    assert await document_counts(desk, "OP2") == PROCESSED_ONCE
    assert len(await desk.dead_letters("orders", "OP2/placed")) == 1


class Dying(DeadLetters):
    """Simulates a failure after a message is resubmitted and before it is removed from the dead-letter queue."""

    async def open(self, letters: Sequence[FailedMessage], *, lock: bool) -> AsyncGenerator[Sequence[OpenMessage]]:
        async def die(state: str, **options: bool) -> None:
            raise ServiceUnavailable("Gone.")

        async for batch in super().open(letters, lock=lock):
            yield [replace(each, remove=die) for each in batch]


async def test_resubmit_that_fails_between_send_and_remove_can_be_repeated(desk, operator, tmp_path, monkeypatch):
    """The message stays in the dead-letter queue. Repeating the command removes it and creates no second order."""
    await send_rejected_order(desk, place_order_body("OP3", lines=0), "OP3/placed")
    (fixed := tmp_path / "body").write_bytes(place_order_body("OP3"))
    selection = ("dead-letters", "resubmit", "--consumer", "place_order", "--message-id", "OP3/placed")
    with monkeypatch.context() as patch:
        patch.setitem(SOURCES, "dead-letters", Dying)
        assert (await operator.run(*selection, "--body", str(fixed), *WHY))[0] == 3
    assert len(await desk.dead_letters("orders", "OP3/placed")) == 1
    await operator(*selection, "--body", fixed, *WHY, times=2)  # two operators run the command at once
    await desk.until_quiet()
    assert await document_counts(desk, "OP3") == PROCESSED_ONCE
    assert await desk.dead_letters("orders", "OP3/placed") == []


async def test_resubmit_reaches_only_the_selected_subscription(desk, operator, tmp_path):
    """Both subscribers dead-letter the event. It is resubmitted for one, and the other does not receive it."""
    placed = examples.order_placed("OP4")
    unreadable = ServiceBusMessage(
        b"{", message_id="news-OP4", subject="OrderPlaced", application_properties=dict(placed.properties)
    )
    connection = operator.settings["ServiceBusConnection"]
    async with (
        ServiceBusClient.from_connection_string(connection) as client,
        client.get_topic_sender("order-events") as topic,
    ):
        await topic.send_messages(unreadable)
    await desk.until_quiet()
    (fixed := tmp_path / "body").write_bytes(placed.body)
    selection = ("dead-letters", "resubmit", "--consumer", "notify_customer", "--message-id", "news-OP4")
    assert (await operator.run(*selection, "--body", str(fixed), *WHY))[0] == 0
    await desk.until_quiet()
    assert await document_counts(desk, "OP4") == {"notification": 1, "marker": 1}
    assert "charge_payment:" in (await operator.run("dead-letters", "list", "--message-id", "news-OP4"))[1]


async def test_fixed_parked_event_is_processed_and_marked_as_resubmitted(desk, stream, operator, tmp_path):
    await stream.send("OP5", [("m-OP5", movement_body("m-OP5", "OP5", quantity="much"))])
    await stream.until_read()
    selection = ("--consumer", "record_movement", "--message-id", "m-OP5")
    assert "Malformed" in (await operator.run("parked", "list", *selection))[1]
    (fixed := tmp_path / "body").write_bytes(movement_body("m-OP5", "OP5"))
    status, output = await operator.run("parked", "resubmit", *selection, "--body", str(fixed), *WHY)
    assert (status, "1 resubmitted" in output) == (0, True)
    await stream.until_read()
    assert [each["sum"] for each in (await desk.documents("stock", "OP5"))["level"]] == ["-3.5"]
    assert "No messages" in (await operator.run("parked", "list", *selection))[1]
    assert "Resubmitted" in (await operator.run("parked", "list", *selection, "--settled"))[1]


async def test_explain_finds_an_order_by_message_id_order_id_or_key(desk, operator):
    """The output shows the attempt that committed, the published event, its subscribers and the charge."""
    await place(desk, "OP6")
    await desk.until_quiet()
    (marker,) = [
        each["marker"]
        for each in (await desk.documents("orders", "OP6"))["marker"]
        if each["marker"]["consumer"] == "place_order"
    ]
    for identifier in ("OP6/placed", "OP6", marker["key"]):
        status, output = await operator.run("explain", identifier)
        assert status == 0
        for expected in ("notify_customer", "effect charge", "sent", "order OP6"):
            assert expected in output, identifier
    assert marker["attemptId"] in (await operator.run("explain", "OP6", "--json"))[1]
    assert (await operator.run("explain", "OP6/never"))[0] == 1


async def test_blocked_session_continues_in_order_after_resubmits(desk, operator, tmp_path):
    """A malformed "picked" message blocks its session, so the later "packed" and "shipped" messages are dead-lettered.

    The operator fixes and resubmits the first message, and then resubmits the other two.
    """
    await place_orders(desk, "OP7")
    for step, body in (("picked", b"{"), ("packed", None), ("shipped", None)):
        await desk.send("order-steps", body or step_body("OP7", step), f"OP7/{step}", session_id="OP7")
    await desk.until_quiet()
    status, output = await operator.run("lines", "list")
    assert (status, "OP7/picked (Malformed)" in output) == (1, True)
    assert "Blocked" in (await operator.run("needs-a-person"))[1]
    (fixed := tmp_path / "body").write_bytes(step_body("OP7", "picked"))
    selection = ("dead-letters", "resubmit", "--consumer", "advance_order")
    assert (await operator.run(*selection, "--message-id", "OP7/picked", "--body", str(fixed), *WHY))[0] == 0
    await desk.until_quiet()
    assert (await operator.run(*selection, "--reason", "Blocked", *WHY))[0] == 0
    await desk.until_quiet()
    assert await steps_of(desk, "OP7") == STEPS
    assert "OP7" not in (await operator.run("lines", "list"))[1]


async def test_parked_outbox_message_can_be_sent_again(desk, operator):
    """The test marks an outbox message as undeliverable because of a missing destination. The CLI then resends it."""
    await desk.hold_feed("orders")
    await place(desk, "OP8")

    async def staged() -> list[dict[str, Any]]:
        return (await desk.documents("orders", "OP8")).get("outbox", [])

    [message] = await desk.until(staged)
    del message["unsent"]
    parked = {"reason": "NoSuchDestination", "description": "Not yet.", "at": "2026-01-31T12:00:00+00:00"}
    await desk.database.get_container_client("orders").upsert_item({**message, "parked": parked})
    await desk.release_all()
    await desk.until_quiet()
    status, output = await operator.run("outbox", "list")
    assert (status, "NoSuchDestination" in output) == (1, True)
    name = message["id"].removeprefix("outbox-")
    assert (await operator.run("outbox", "send", name, *WHY))[0] == 0
    await desk.until_quiet()
    assert await document_counts(desk, "OP8") == PROCESSED_ONCE
    assert "was not found" in (await operator.run("outbox", "send", name, *WHY))[1]


async def test_operator_resolves_an_uncertain_charge_as_not_done(desk, operator):
    """The outcome of a payment is unknown, so the operator runs `claims resolve` to record that it was not made.

    The command only updates the deduplication marker so that the message can be retried. It makes no payment.
    """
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
    assert "Ask the provider." in (await operator.run("claims", "list"))[1]
    selection = ("claims", "resolve", key.digest, "charge", "--not-done")
    assert (await operator.run(*selection, "--dry-run"))[0] == 0
    assert (await operator.run(*selection, *WHY))[0] == 0
    [left] = (await desk.documents("orders", "OP9"))["marker"]
    assert (left["marker"]["claim"]["refusal"], "effects" in left["marker"]) == (None, False)
    assert (await operator.run(*selection, *WHY))[0] == 2, "a second click"


async def test_doctor_passes_on_the_local_stack_and_removes_its_probes(desk, operator):
    status, output = await operator.run("doctor")
    assert (status, "BAD" in output, output.count("ok ") > len(desk.senders)) == (0, False, True), output
    for container in ("orders", "customers", "stock", "prices"):
        probes = desk.database.get_container_client(container).query_items(
            "SELECT * FROM c WHERE c.type = 'probe'", continuation_token_limit=4
        )
        assert [probe async for probe in probes] == []
