"""Tests that a function receives application properties of every AMQP type as it does from the real host."""

import pytest

from local.amqp.values import Char, Symbol, Timestamp
from tests.support.amqp_types import ENCODED, RECEIVED, UNDECODABLE, UNKNOWN_DESCRIBED, message, send, typed
from tests.support.waiting import eventually

pytestmark = pytest.mark.asyncio(loop_scope="module")

ANNOTATIONS = {Symbol("x-grade"): Char("A"), Symbol("iothub-enqueuedtime"): Timestamp(1_767_323_045_000)}
EVERY_TYPE = message("m", ENCODED | {"unknown": UNKNOWN_DESCRIBED}, annotations=ANNOTATIONS)
UNSUPPORTED = UNDECODABLE | {
    "map": bytes.fromhex("c10100"),
    "char beyond UTF-16": bytes.fromhex("730001f600"),
    "decimal beyond .NET": bytes.fromhex("9478" + "00" * 15),
}


async def test_service_bus(stage):
    await send(stage.amqp_port, stage.queues["auto"], EVERY_TYPE)
    [seen] = await stage.sees(1)
    assert typed(seen["properties"]) == typed(RECEIVED)
    await stage.counts("auto", 1, "completed")


async def test_a_message_that_dotnet_cannot_read_is_named_and_does_not_stop_the_queue(stage, caplog):
    messages = [message(name, {"value": value}) for name, value in UNSUPPORTED.items()]
    await send(stage.amqp_port, stage.queues["auto"], *messages, message("readable", {}))
    await stage.counts("auto", len(messages), "dead_lettered")
    assert [each["message_id"] for each in await stage.sees(1)] == ["readable"]
    for name in UNSUPPORTED:
        assert any(f"message {name}: " in line and "property 'value'" in line for line in caplog.messages)


async def test_event_hubs(events, caplog):
    port, partition = int(events.hubs.namespace.rpartition(":")[2]), f"{events.names['plain']}/Partitions/0"
    await send(port, partition, EVERY_TYPE)
    [seen] = await events.sees("plain", 1)
    [properties], [system] = seen["metadata"]["PropertiesArray"], seen["metadata"]["SystemPropertiesArray"]
    assert typed(properties) == typed(RECEIVED)
    assert (system["x-grade"], system["iothub-enqueuedtime"]) == ("A", "2026-01-02T03:04:05Z")

    await send(port, partition, message("unreadable", {"value": UNSUPPORTED["unknown format code"]}))
    await eventually(lambda: "event 1: the property 'value' cannot be decoded" in caplog.text)
