"""The advice for a message that has the version of another one, or is a late version 0, ends its rejection."""

import json
from dataclasses import replace

import pytest
from azure.servicebus import ServiceBusMessage

from tests.operations.stuck_work.test_session_repair import settle_next
from tests.support.terminal import choices, with_reason

APP = "tests.operations.documents_app:app"


def order(cents, version):
    return json.dumps({"customer": "c", "cents": cents, "version": version})


@pytest.mark.parametrize(("choice", "total"), [(1, 300), (2, 100)], ids=["resubmit", "discard"])
async def test_either_choice_settles_it(hotel, tmp_path, choice, total):
    consumer = hotel.services.consumers["accounts"].consumer
    bus = hotel.services.service_bus()
    async with bus.get_queue_sender("accounts") as sender, bus.get_queue_receiver("accounts") as receiver:
        for cents in (100, 200):
            await sender.send_messages(ServiceBusMessage(order(cents, version=1), message_id=f"m{cents}"))
            await settle_next(consumer, receiver)

        [group] = (await hotel.cli.json("status", code=1))["groups"]
        commands = [with_reason(step["arguments"]) for step in choices(group["next_step"])]
        assert [words[1] for words in commands] == ["show", "resubmit", "discard"]

        (corrected := tmp_path / "body").write_text(order(200, version=2))
        values = {"FILE": corrected, "ID": "another"}
        await hotel.cli.json(*(values.get(word, word) for word in commands[choice]))
        await settle_next(consumer, receiver)

    assert hotel.counts("accounts") == (0, 0)
    assert (await consumer.store.read("c", "total")).body["cents"] == total


async def test_a_late_strict_version_0_is_discarded_and_never_resubmitted(hotel):
    plain = hotel.services.consumers["accounts"].consumer
    consumer = replace(plain, versions=replace(plain.versions, strict=True))
    bus = hotel.services.service_bus()
    async with bus.get_queue_sender("accounts") as sender, bus.get_queue_receiver("accounts") as receiver:
        for version in (1, 0):
            await sender.send_messages(ServiceBusMessage(order(100, version), message_id=f"m{version}"))
            await settle_next(consumer, receiver)

    [group] = (await hotel.cli.json("status", code=1))["groups"]
    commands = [step["arguments"] for step in choices(group["next_step"])]
    assert [words[1] for words in commands] == ["show", "discard"]

    await hotel.cli.json(*with_reason(commands[1]))
    assert hotel.counts("accounts") == (0, 0)
