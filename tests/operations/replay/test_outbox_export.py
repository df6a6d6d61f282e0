"""`outbox export` writes the app's own messages as input for `replay`. The relay and the brokers are the real ones."""

import asyncio
import base64
import json
import re
from dataclasses import fields, replace
from datetime import UTC, datetime, timedelta
from itertools import batched, count
from unittest.mock import AsyncMock

import pytest
from azure.eventhub.aio import EventHubConsumerClient
from azure.functions.eventhub import EventHubTriggerConverter
from azure.functions.servicebus import ServiceBusMessageInConverter

from local.event_hubs import EventHubs
from local.host.listeners import event_hubs_encoding, sdk_messages, service_bus_encoding
from shared.app.topology.model import Subscription
from shared.app.topology.rules import CorrelationFilter, Rule, RuleAction
from shared.idempotency import Delete, Processed, Upsert
from shared.operations.replay import outbox_export
from shared.operations.replay.outbox_entries import as_received, is_selected, risks_from_arrival
from shared.relay.backlog import entries_of
from shared.transports import event_hubs, service_bus
from tests.operations.conftest import hotel_for
from tests.operations.test_roads import NUMBER, OFFSET, TIME, triggered
from tests.support import event_batches
from tests.support.consumers import changed_consumer
from tests.support.outgoing import outgoing
from tests.support.waiting import eventually

from .bank_app import seen

APP = "tests.operations.replay.bank_app:app"
BROKERS_OWN = re.compile(f"attempt|{TIME}|{OFFSET}|{NUMBER}")
LARGE = "x" * 12_000


def ago(**duration):
    return datetime.now(UTC) - timedelta(**duration)


def to(destination, *ids, **options):
    return [{"destination": destination, "message_id": id, "body": id, **options} for id in ids]


def steps(*ids, **options):
    return to("steps", *ids, session_id="order-7", **options)


class Bank:
    def __init__(self, hotel, hubs, folder):
        self.hotel = hotel
        self.hubs = hubs
        self.runtime = hotel.services.runtime
        self.file = folder / "lost.jsonl"
        self._requests = count()

    async def publish(self, messages, *, container="senders", sends=True):
        request = json.dumps({"sender": "ann", "messages": messages}).encode()
        assert isinstance(await self.hotel.deliver(request, f"r{next(self._requests)}", container), Processed)
        if sends:
            await self.send(container)

    async def send(self, container="senders"):
        found = await self.runtime.stores[container].unsent(ago(days=1), ago(days=-1))
        entries = sorted(entries_of(found), key=lambda entry: (entry.staged_at, entry.sequence))
        await self.runtime.relays[container].relay(entries)

    async def documents(self, container="senders"):
        """Return the outbox documents by message id."""
        found = self.hotel.services.queries(container).whole_outbox()
        return {outbox_export.message_id_of(stored.body): stored.body async for stored in found}

    async def edit(self, id, *removed, **changes):
        stored = (await self.documents())[id]
        body = {name: value for name, value in stored.items() if name not in removed and not name.startswith("_")}
        changes = {name: value.isoformat() if isinstance(value, datetime) else value for name, value in changes.items()}
        await self.runtime.stores["senders"].commit("ann", [Upsert(body["id"], body | changes)])

    async def export(self, consumer, *options, since=None, code=0):
        since = (since or ago(days=1)).isoformat()
        return await self.hotel.cli.json("outbox", "export", consumer, self.file, "--since", since, *options, code=code)

    def entries(self):
        return [json.loads(line) for line in self.file.read_text().splitlines()]

    async def exported(self, consumer, *options, **keywords):
        self.file.unlink(missing_ok=True)
        await self.export(consumer, *options, **keywords)
        return [entry["messageId"] for entry in self.entries()]

    async def replay(self, consumer, code=0):
        seen.clear()
        await self.hotel.cli.json("replay", consumer, self.file, code=code)
        return [delivery.message_id for _, delivery in seen]

    async def deliver(self, consumer, number):
        """Pass the messages that have arrived to the consumer, as the host does."""
        declared = self.hotel.services.consumers[consumer]
        if consumer == "hub":
            events = await self._events(number)
            body = event_hubs_encoding.body_value(events, many=True, data_type="binary")
            metadata = event_hubs_encoding.trigger_metadata(events, {"PartitionId": "0"}, many=True)
            batch = triggered(EventHubTriggerConverter, body, metadata)
            await event_hubs.consume(declared, batch, event_batches.context())
            return

        bus = self.hotel.services.service_bus()
        if consumer == "everything":
            receiver = bus.get_subscription_receiver("news", consumer)
        else:
            receiver = bus.get_queue_receiver(consumer, session_id="order-7" if consumer == "steps" else None)
        async with receiver:
            for _ in range(number):
                [received] = await receiver.receive_messages(1, 30)
                body = service_bus_encoding.body_value(received, "binary")
                message = triggered(ServiceBusMessageInConverter, body, service_bus_encoding.trigger_metadata(received))
                await service_bus.consume(declared, message, AsyncMock())
                await receiver.complete_message(received)

    async def _events(self, number):
        events = []

        async def keep(_partition, event):
            events.append(event)

        options = {"eventhub_name": "hub", "load_balancing_interval": 0.1}
        connection = self.hubs.connection_string
        async with EventHubConsumerClient.from_connection_string(connection, "$Default", **options) as client:
            receiving = asyncio.create_task(client.receive(keep, starting_position="-1"))
            await eventually(lambda: len(events) == number)
        await receiving
        return events

    async def lose_markers(self):
        markers = await self.hotel.services.queries("accounts").with_prefix("", 100)
        await self.runtime.stores["accounts"].commit("bob", [Delete(each.id, each.body["_etag"]) for each in markers])


@pytest.fixture
async def bank(azurite, tmp_path):
    sdk_messages.keep_encoded()
    seen.clear()
    async with (
        EventHubs.serving({"eventHubs": {"hub": {"partitionCount": 1, "messageRetention": "P1D"}}}) as hubs,
        hotel_for(APP, azurite, tmp_path, EventHubConnection=hubs.connection_string) as hotel,
    ):
        yield Bank(hotel, hubs, tmp_path)


def readings():
    """Return the key and the fields of each message that was handled, except what only the broker knows."""
    found = {}
    for key, delivery in seen:
        values = {field.name: getattr(delivery, field.name) for field in fields(delivery) if field.name != "legacy"}
        for name in ("properties", "system_properties", "attributes"):
            values |= {f"{name}[{member}]": repr(value) for member, value in values.pop(name).items()}
        found |= {(key, name): value for name, value in values.items() if not BROKERS_OWN.fullmatch(name)}
    return found


@pytest.mark.parametrize(
    ("consumer", "destination"), [("credits", "credits"), ("steps", "steps"), ("everything", "news"), ("hub", "hub")]
)
async def test_a_replayed_message_has_the_key_and_the_fields_of_the_live_one(bank, consumer, destination):
    event = {"specversion": "1.0", "id": "e1", "source": "/bank", "type": "Paid", "data": {"cents": 1.10}}
    values = {"text": "é", "time": "2027-01-09T08:00:00.000Z", "long": 2**62, "real": 1.0, "flag": True, "empty": ""}
    addresses = {"subject": "Opened", "content_type": "text/plain", "reply_to": "answers", "partition_key": "order-7"}
    messages = [
        {},
        {"body": '{"name": "Zoë\u2028",\n"cents": 1.10}', "message_id": "chosen", "properties": values, "binary": True},
        {"base64": base64.b64encode(b"\x1f\x8b\xff\0").decode(), **addresses},
        {"body": json.dumps(event), "content_type": "application/cloudevents+json", "subject": "Opened"},
        {"body": "empty options", "subject": "", "content_type": "", "reply_to": ""},
    ]
    session = {"session_id": "order-7"} if consumer == "steps" else {}
    await bank.publish([{"destination": destination, **session, **message} for message in messages])
    await bank.deliver(consumer, len(messages))
    live = readings()

    await bank.export(consumer)
    assert await bank.replay(consumer) == []
    await bank.lose_markers()
    await bank.replay(consumer)

    assert len({key for key, _ in live}) == len(messages)
    assert readings() == live


async def test_only_a_destination_that_a_consumer_reads_keeps_its_messages(bank):
    await bank.publish([*to("letters", "other app"), *to("invoices", "once"), *to("totals", "table")])

    kept = [id for id, document in (await bank.documents()).items() if "outboxKept" in document]
    assert kept == ["table"]
    assert "No queue, subscription or event hub consumer" in (await bank.export("invoices", code=2))["error"]
    assert await bank.exported("totals") == ["table"]
    assert await bank.replay("totals") == ["table"]


async def test_the_export_changes_nothing(bank):
    await bank.publish(to("credits", "sent"))
    await bank.publish(to("credits", "unsent"), sends=False)
    before = await bank.documents(), bank.hotel.counts("credits")

    await bank.export("credits")

    assert (await bank.documents(), bank.hotel.counts("credits"), seen) == (*before, [])


async def test_a_session_is_in_the_order_of_sending_whatever_the_publishers_clocks(bank):
    await bank.publish(steps("f", "e"))
    await bank.publish(steps("d"), container="branches")
    await bank.publish(steps("c"))
    await bank.publish(steps("b", "a"), sends=False)
    await bank.edit("c", stagedAt=ago(minutes=1))
    for id in "ab":
        await bank.edit(id, unsent=(datetime.now(UTC) - timedelta(minutes=2)).timestamp() // 60 * 60)

    assert await bank.exported("steps") == list("fedcba")


async def test_an_unsent_message_is_applied_once_and_a_parked_one_is_left_out(bank):
    await bank.publish(to("credits", "unsent", "parked"), sends=False)
    await bank.edit("parked", "unsent", parked={"reason": "Refused", "description": "No.", "at": ago().isoformat()})

    await bank.export("credits")
    assert await bank.replay("credits") == ["unsent"]

    await bank.send()
    await bank.deliver("credits", 1)
    assert (await bank.runtime.stores["accounts"].read("bob", "total")).body["messages"] == 1


async def test_a_delayed_message_counts_from_its_due_time(bank, monkeypatch):
    await bank.publish([*to("credits", "in 40 days", delay=40 * 86_400), *to("credits", "in 30", delay=30 * 86_400)])
    await bank.publish(to("credits", "at once"))
    await bank.publish(to("credits", "unsent"), sends=False)
    assert await bank.exported("credits") == ["at once", "unsent"]

    class Later(datetime):
        @classmethod
        def now(cls, tz):
            return datetime.now(tz) + timedelta(days=31)

    monkeypatch.setattr(outbox_export, "datetime", Later)
    bank.file.unlink()
    report = await bank.export("credits", since=ago(days=-29))

    assert [entry["messageId"] for entry in bank.entries()] == ["unsent", "in 30"]
    assert datetime.fromisoformat(bank.entries()[1]["enqueuedAt"]) > ago(days=-29)
    assert "1 delayed message" in report["notes"][0]


@pytest.mark.parametrize("is_sent", [False, True])
async def test_a_message_that_is_not_due_is_left_out_whatever_is_kept_of_it(bank, is_sent):
    await bank.publish(to("credits", "tomorrow", delay=86_400), sends=is_sent)
    await bank.edit("tomorrow", "outboxKept")

    assert await bank.exported("credits") == []


async def test_a_document_without_an_owner_is_exported_but_not_one_that_other_code_wrote(bank):
    await bank.publish(to("credits", "no owner", "another type"))
    await bank.edit("no owner", "outboxOwner")
    await bank.edit("another type", type="draft")

    container = (await bank.runtime.stores["senders"]._opened()).container
    await container.create_item({"id": "outbox-without-a-partition", "type": "outbox"})

    assert await bank.exported("credits") == ["no owner"]


async def test_since_goes_by_the_send_and_the_age_by_the_commit(bank):
    """The relay can record a send long after the consumer has written its marker."""
    await bank.publish(to("credits", "earlier", "recorded late"))
    await bank.edit("earlier", stagedAt=ago(days=2), sentAt=ago(days=2))
    await bank.edit("recorded late", stagedAt=ago(days=100))

    assert await bank.exported("credits") == ["recorded late"]
    assert await bank.replay("credits", code=1) == []


@pytest.mark.parametrize(("days", "warnings"), [(6.9, 0), (7.1, 1)])
async def test_a_time_before_the_oldest_record_is_reported(bank, days, warnings):
    assert len((await bank.export("credits", since=ago(days=days)))["warnings"]) == warnings


async def test_a_message_without_a_body_is_named_and_its_session_waits_for_it(bank):
    await bank.publish([*steps("first"), *steps("large", body=LARGE), *steps("by 0.15.0", "last")])
    await bank.edit("by 0.15.0", "outboxKept")

    report = await bank.export("steps", code=1)

    assert [(each["line"], each["message_id"]) for each in report["without_body"]] == [(2, "large"), (3, "by 0.15.0")]
    assert await bank.replay("steps", code=1) == ["first"]

    completed = [{"bodyText": LARGE, "sessionId": "order-7"} | entry for entry in bank.entries()]
    bank.file.write_text("\n".join(map(json.dumps, completed)))
    assert await bank.replay("steps") == ["large", "by 0.15.0", "last"]


async def test_every_message_without_a_body_is_named_in_the_text(bank):
    ids = [f"large-{number}" for number in range(60)]
    await bank.publish(to("credits", *ids, body=LARGE))

    ran = await bank.hotel.cli("outbox", "export", "credits", bank.file, "--since", ago(days=1).isoformat())

    assert (ran.code, re.findall(r"large-\d+", ran.out)) == (1, ids)


async def test_an_unsent_message_has_its_body_at_any_size(bank):
    await bank.publish(to("hub", "large", body="\x01" * 100_000), sends=False)

    await bank.export("hub")
    await bank.replay("hub")

    assert [delivery.body for _, delivery in seen] == [b"\x01" * 100_000]


async def publish_news(bank):
    await bank.publish(
        [
            *to("news", "opened", subject="Opened"),
            *to("news", "in europe", subject="Opened", properties={"region": "eu"}),
            *to("news", "closed", subject="Closed", properties={"region": "eu"}),
            *to("news", "untyped"),
        ]
    )


async def test_a_subscription_gets_what_the_broker_has_delivered_to_it(bank):
    await publish_news(bank)
    exported = {}
    delivered = {}

    for name in ("opened", "opened-or-untyped", "european", "everything"):
        exported[name] = await bank.exported(name)
        async with bank.hotel.services.service_bus().get_subscription_receiver("news", name) as receiver:
            delivered[name] = [message.message_id for message in await receiver.peek_messages(10)]

    assert exported == delivered
    assert list(map(len, exported.values())) == [2, 3, 1, 4]


async def test_a_large_message_for_another_subscription_is_not_named(bank):
    await bank.publish(to("news", "closed", subject="Closed", body=LARGE))

    assert await bank.exported("opened") == []


async def test_a_sql_filter_is_a_risk(bank):
    await publish_news(bank)

    assert "--accept-risk wrong-item" in (await bank.export("large", code=2))["error"]
    assert not bank.file.exists()
    assert len(await bank.exported("large", "--accept-risk", "wrong-item")) == 4


def test_a_subscription_without_listed_rules_gets_every_message():
    assert is_selected(Subscription(), outgoing(subject="Opened")) is True


@pytest.mark.parametrize(("subject", "expected"), [("Opened", None), ("Closed", False)])
def test_a_rule_with_an_action_leaves_its_messages_undecided(subject, expected):
    """The local broker cannot run an action."""
    action = RuleAction(sql_expression="SET region = 'eu'")
    subscription = Subscription(rules={"eu": Rule(correlation_filter=CorrelationFilter(label="Opened"), action=action)})

    assert is_selected(subscription, outgoing(subject=subject)) is expected


async def test_a_sql_filter_is_no_risk_if_another_rule_selects_the_message(bank):
    await bank.publish(to("news", "opened", subject="Opened"))

    assert await bank.exported("large") == ["opened"]


@pytest.mark.parametrize(("consumer", "risk"), [("by-time", "overwrite"), ("by-position", "duplicate")])
async def test_a_consumer_that_reads_the_brokers_time_or_position_is_a_risk(bank, consumer, risk):
    await bank.publish(to(consumer, "m"))

    assert f"--accept-risk {risk}" in (await bank.export(consumer, code=2))["error"]
    assert await bank.exported(consumer, "--accept-risk", risk) == ["m"]


@pytest.mark.parametrize("fails_with_position", [False, True])
async def test_a_failure_of_the_apps_code_is_left_to_the_replay(bank, fails_with_position):
    def identity(delivery):
        if ("x-opt-sequence-number" in delivery.system_properties) == fails_with_position:
            raise KeyError("reference")
        return "m"

    declared = bank.hotel.services.consumers["credits"]
    declared = replace(declared, consumer=changed_consumer(declared.consumer, identity=identity))

    assert list(risks_from_arrival(declared, as_received(declared, outgoing(), ago()), ago())) == []


async def test_another_deployments_message_is_left_out_and_counted(bank):
    await bank.publish(to("credits", "ours", "staging"), sends=False)
    own_target = bank.runtime.relays["senders"].target_of("credits")
    await bank.edit("ours", outboxOwner={"deployment": "bank/production", "target": own_target, "leases": ""})
    await bank.send()
    await bank.edit("staging", outboxOwner={"deployment": "bank/staging", "target": "other/credits", "leases": ""})

    [warning] = (await bank.export("credits"))["warnings"]

    assert [entry["messageId"] for entry in bank.entries()] == ["ours"]
    assert (await bank.documents())["ours"]["outboxOwner"]["target"] == own_target
    assert "1 message for another target" in warning
    assert await bank.exported("credits", "--accept-risk", "other-target") == ["ours", "staging"]


async def test_a_message_to_the_queues_earlier_name_is_exported(bank):
    await bank.publish([*to("credits", "before the renaming"), *to("totals", "another queue")])
    await bank.edit("before the renaming", destination="old-credits")

    assert await bank.exported("credits") == ["before the renaming"]


async def test_an_existing_file_is_not_overwritten(bank):
    bank.file.write_text("edited")

    assert "exists" in (await bank.export("credits", code=2))["error"]
    assert bank.file.read_text() == "edited"


async def test_a_file_that_replay_would_skip_or_a_future_time_is_refused(bank):
    assert "future" in (await bank.export("credits", since=ago(hours=-1), code=2))["error"]

    bank.file = bank.file.with_suffix(".txt")
    assert ".jsonl" in (await bank.export("credits", code=2))["error"]


async def test_all_pages_are_exported_with_one_request_each(bank, monkeypatch):
    monkeypatch.setattr("shared.operations.environment.cosmos_queries._PAGE", 10)
    ids = [f"m{number}" for number in range(100)]
    requests = []

    for half in batched(ids, 50):
        await bank.publish(to("credits", *half))
        bank.hotel.cosmos.requests.clear()
        exported = await bank.exported("credits")
        requests.append(len(bank.hotel.cosmos.requests.entries()))

    assert exported == ids
    assert requests[1] - requests[0] == 5
