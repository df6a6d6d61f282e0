"""Runs handlers that select messages by type under `dev`, and resubmits a message whose type had no handler."""

import json
import re
import shutil

import pytest
from azure.data.tables import TableClient
from azure.eventhub import EventData, EventHubProducerClient
from azure.servicebus import ServiceBusClient, ServiceBusMessage
from azure.servicebus.amqp import AmqpAnnotatedMessage

from tests.docs.pages import ROOT
from tests.support.dev import run, running_dev
from tests.support.terminal import run_in
from tests.support.waiting import wait_until

APP = """
from shared import ApplicationProperty, SystemProperty
from shared.app import IdempotentApp

app = IdempotentApp(strict=True)
accounts = {"container": app.table("accounts", partition_key="/account"), "partition": "account"}


@app.on_queue("ledger", subject="Deposited", ignore=["ping"], **accounts)
def deposited(message: dict, work):
    work.create({"id": "deposit"})


@app.on_queue("ledger", subject="Withdrawn", **accounts)
async def withdrawn(message: dict, work):
    work.create({"id": "withdrawal"})


@app.on_subscription("filtered", "audit", subject="Opened", **accounts)
async def by_label(message: dict, work):
    work.upsert({"id": "opened"})


@app.on_subscription("ordered", "audit", subject="Opened", sessions=True, **accounts)
async def in_order(message: dict, work): ...


@app.on_subscription("existing", "audit", subject="Opened", sessions=True, **accounts)
async def in_existing_sessions(message: dict, work): ...


@app.on_subscription(
    "unfiltered", "audit", subject="Opened", subject_from=SystemProperty("subject"), ignore=["*"], **accounts
)
async def by_event_type(message: dict, work): ...


async def record_type(message: dict, work):
    work.create({"id": work.delivery.properties["type"]})


by_property = {"subject": "Opened", "subject_from": ApplicationProperty("type"), "ignore": ["*"], **accounts}
app.on_queue("queue", function_name="from_queue", **by_property)(record_type)
app.on_subscription("topic", "audit", function_name="from_topic", **by_property)(record_type)
app.on_event_hub("hub", function_name="from_hub", timeout=20, **by_property)(record_type)
"""


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    tmp_path = tmp_path_factory.mktemp("routing")
    shutil.copy(ROOT / "host.json", tmp_path)
    (tmp_path / "function_app.py").write_text(APP)
    topics = {"existing": {"subscriptions": {"audit": {"requiresSession": True}}}}
    (tmp_path / "topology.json").write_text(json.dumps({"topics": topics}))
    with running_dev(tmp_path) as dev:
        dev.until("Ready")
        yield tmp_path


def setting(folder, name):
    return json.loads((folder / ".idempotent-consumers/settings.json").read_text())["Values"][name]


def ids_in(folder, account):
    with TableClient.from_connection_string(setting(folder, "AzureWebJobsStorage"), "accounts") as table:
        return {entity["RowKey"] for entity in table.list_entities() if entity["PartitionKey"] == account}


def send_event(folder, hub, id, properties):
    event = EventData(json.dumps({"account": hub}))
    event.message_id = id
    event.properties = properties
    connection = setting(folder, "EventHubConnection")
    with EventHubProducerClient.from_connection_string(connection, eventhub_name=hub) as producer:
        producer.send_event(event)


def send_message(folder, entity, id, properties):
    message = ServiceBusMessage(json.dumps({"account": entity}), message_id=id, application_properties=properties)
    with ServiceBusClient.from_connection_string(setting(folder, "ServiceBusConnection")) as client:
        sender = client.get_topic_sender(entity) if entity == "topic" else client.get_queue_sender(entity)
        sender.send_messages(message)


@pytest.mark.parametrize(("source", "send"), [("queue", send_message), ("topic", send_message), ("hub", send_event)])
def test_a_type_reaches_its_handler_from_a_text_or_a_binary_property(folder, source, send):
    send(folder, source, "text", {"type": "Opened"})
    send(folder, source, "binary", {"type": bytearray(b"Opened")})  # The Service Bus SDK can send `bytes` as text.

    wait_until(lambda: {"Opened", "T3BlbmVk"} <= ids_in(folder, source))


OPENED = {"specversion": "1.0", "source": "bank", "type": "Opened"}
DATA = {"account": "a"}


def result_of(folder, topic, *options, body):
    ((result,),) = run(folder, "send", topic, "--wait", "90", *options, body=body)["copies"]
    return result


@pytest.mark.parametrize("topic", ["filtered", "unfiltered"])
def test_an_event_without_a_subject_is_processed(folder, topic):
    properties = [f"--property=cloudEvents:{name}={value}" for name, value in (OPENED | {"id": "binary"}).items()]

    structured = result_of(folder, topic, body=OPENED | {"id": "structured", "data": DATA})
    binary = result_of(folder, topic, *properties, body=DATA)

    assert [structured["outcome"], binary["outcome"]] == ["processed"] * 2


def test_an_event_with_an_empty_subject_is_processed(folder):
    event = OPENED | {"id": "empty", "data": {"account": "empty"}}
    message = AmqpAnnotatedMessage(data_body=json.dumps(event).encode(), properties={"subject": ""})

    with ServiceBusClient.from_connection_string(setting(folder, "ServiceBusConnection")) as client:
        client.get_topic_sender("filtered").send_messages(message)

    wait_until(lambda: "opened" in ids_in(folder, "empty"))


def test_a_message_without_a_type_is_dead_lettered_and_its_copy_needs_no_subject(folder, tmp_path):
    assert result_of(folder, "filtered", "--id", "untyped", body={"account": "repaired"})["outcome"] == "rejected"
    wait_until(lambda: "has no type" in json.dumps(run(folder, "dead-letters", "list")))
    event = tmp_path / "event.json"
    event.write_text(json.dumps(OPENED | {"id": "untyped", "data": {"account": "repaired"}}))

    (result,) = run(folder, "dead-letters", "resubmit", "untyped", "--body", str(event), "--why", "test")["results"]

    assert result["risks"] == []
    wait_until(lambda: "opened" in ids_in(folder, "repaired"))


def test_a_new_subscription_with_sessions_processes_an_event_behind_another_readers_message(folder):
    untyped = result_of(folder, "ordered", "--session", "s", body=DATA)
    event = result_of(folder, "ordered", "--session", "s", body=OPENED | {"id": "in-order", "data": DATA})

    assert [untyped["outcome"], event["outcome"]] == ["ignored", "processed"]


def test_doctor_finds_the_rules_of_new_and_existing_subscriptions_with_sessions(folder):
    report = run_in(folder, "doctor").out

    for topic in ("ordered", "existing"):
        assert re.search(f"ok +rules of subscription {topic}/audit", report), report


def test_send_explains_a_message_that_no_rule_selects(folder):
    in_session = result_of(folder, "existing", "--session", "s", body=OPENED | {"id": "lost", "data": DATA})
    of_other_type = result_of(folder, "filtered", "--subject", "Closed", body=DATA)

    assert "sys.Label IS NULL" in in_session["detail"]
    assert of_other_type["detail"].endswith("may need --subject.")


def test_send_shows_how_each_type_ends_and_an_unknown_one_can_be_resubmitted(folder):
    def send(subject, id):
        arguments = "send", "ledger", "--subject", subject, "--id", id, "--wait", "90"
        ((result,),) = run(folder, *arguments, body={"account": id})["copies"]
        return result["outcome"]

    outcomes = [send(each, each) for each in ("Deposited", "Withdrawn", "ping", "Fee")]
    assert outcomes == ["processed", "processed", "ignored", "rejected"]
    wait_until(lambda: "'Fee'" in json.dumps(run(folder, "dead-letters", "list")))

    (folder / "function_app.py").write_text(APP.replace('"Withdrawn"', '["Withdrawn", "Fee"]'))
    wait_until(lambda: (folder / "dev.log").read_text().count("Ready") >= 2)
    assert send("Fee", "after-reload") == "processed"
    run(folder, "dead-letters", "resubmit", "--all", "--why", "test")
    wait_until(lambda: "withdrawal" in ids_in(folder, "Fee"))
