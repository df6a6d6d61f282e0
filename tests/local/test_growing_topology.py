"""Entities are added to running stand-ins without losing what the existing ones hold."""

from azure.servicebus import ServiceBusMessage, ServiceBusSubQueue
from azure.servicebus.aio import ServiceBusClient

from local.event_hubs import EventHubs
from local.service_bus import ServiceBus


async def test_new_queues_and_subscriptions_work_and_waiting_messages_stay():
    grown = {"queues": {"loans": {}}, "topics": {"events": {"subscriptions": {"old": {}, "new": {}}}}}
    async with (
        ServiceBus.serving({"topics": {"events": {"subscriptions": {"old": {}}}}}) as broker,
        ServiceBusClient.from_connection_string(broker.connection_string) as client,
        client.get_topic_sender("events") as sender,
    ):
        await sender.send_messages(ServiceBusMessage("before"))
        assert broker.extend(grown) == []
        await sender.send_messages(ServiceBusMessage("after"))
        async with client.get_subscription_receiver("events", "new") as receiver:
            assert [str(each) for each in await receiver.peek_messages(9)] == ["after"]
        assert broker.statistics()["topics"]["events"]["subscriptions"]["old"]["active"] == 2
        assert broker.extend({"queues": {"loans": {"requiresSession": True}}}) == ["loans"]


async def test_hubs_and_consumer_groups_are_added_and_a_changed_partition_count_is_reported():
    hub = {"partitionCount": 2, "messageRetention": "P1D"}
    async with EventHubs.serving({"eventHubs": {"readings": hub}}) as broker:
        assert broker.extend({"eventHubs": {"readings": hub | {"consumerGroups": ["audit"]}, "alarms": hub}}) == []
        assert list(broker.statistics()["hubs"]) == ["readings", "alarms"]
        assert broker.extend({"eventHubs": {"alarms": hub | {"partitionCount": 4}}}) == ["alarms"]


async def test_changed_rules_apply_and_dead_letters_stay():
    def diary(rules, **settings):
        return {"topics": {"events": {"subscriptions": {"diary": {"rules": rules, **settings}}}}}

    def labels(**by_name):
        return {name: {"correlationFilter": {"label": each}} for name, each in by_name.items()}

    changed = labels(KEPT="a", edited="c") | {"added": {"sqlExpression": "sys.Label = 'e'"}}
    async with (
        ServiceBus.serving(diary(labels(kept="a", edited="b", removed="d"))) as broker,
        ServiceBusClient.from_connection_string(broker.connection_string) as client,
        client.get_topic_sender("events") as sender,
        client.get_subscription_receiver("events", "diary") as receiver,
        client.get_subscription_receiver("events", "diary", sub_queue=ServiceBusSubQueue.DEAD_LETTER) as dead,
    ):
        await sender.send_messages(ServiceBusMessage("failed", subject="a"))
        await receiver.dead_letter_message(*await receiver.receive_messages(max_wait_time=30))

        assert broker.extend(diary(changed)) == []

        await sender.send_messages([ServiceBusMessage(each, subject=each) for each in "abcde"])
        assert [str(each) for each in await receiver.peek_messages(9, sequence_number=1)] == ["a", "c", "e"]
        assert [str(each) for each in await dead.peek_messages(9)] == ["failed"]
        assert broker.extend(diary(changed, lockDuration="PT2M")) == ["events"]


async def test_a_changed_delivery_count_applies_to_waiting_messages():
    def allowing(count):
        settings = {"maxDeliveryCount": count}
        return {"queues": {"loans": settings}, "topics": {"events": {"subscriptions": {"diary": settings}}}}

    async with (
        ServiceBus.serving(allowing(1)) as broker,
        ServiceBusClient.from_connection_string(broker.connection_string) as client,
    ):
        for sender in (client.get_queue_sender("loans"), client.get_topic_sender("events")):
            await sender.send_messages(ServiceBusMessage("waiting"))
        assert broker.extend(allowing(2)) == []
        for receiver in (client.get_queue_receiver("loans"), client.get_subscription_receiver("events", "diary")):
            await receiver.abandon_message(*await receiver.receive_messages(max_wait_time=30))
            assert [str(each) for each in await receiver.peek_messages(9, sequence_number=1)] == ["waiting"]
