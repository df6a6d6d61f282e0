"""Runs `send --scheduled` under `dev`, and checks what it refuses elsewhere."""

import json
import shlex
import time
import urllib.request

import pytest

from shared.operations.environment.settings_file import read_object
from shared.operations.environment.target import DEV_SETTINGS
from tests.support.terminal import run_in

from .test_dev_diagnostics import TIMEOUT_SECONDS, running

APP = """
from datetime import timedelta

import azure.functions as func
from idempotent_consumers.app import IdempotentApp

app = IdempotentApp(database="shop")
notes = app.container("notes", partition_key="/user")
later = app.queue("later", sessions=True)
news = app.topic("news")
mails = app.queue("mails")


@app.on_queue("plans", container=notes, partition="user", publishes=[later, news, mails])
async def plan(message: dict, work) -> None:
    destination = {"later": later, "news": news, "mails": mails}[message["to"]]
    for days in message["days"]:
        body = {"user": "ann", "days": days}
        id = f"{message['to']}-{days}"
        work.publish(destination.message(body, delay=timedelta(days=days), session_id="s", message_id=id))


@app.on_queue(later, container=notes, partition="user", sessions=True)
async def remind(message: dict, work) -> None:
    log = await work.get("log") or {"id": "log", "days": ""}
    work.upsert(log | {"days": log["days"] + f"<{message['days']}>"})


@app.on_subscription(news, "all", container=notes, partition="user")
async def announce(message: dict, work) -> None:
    work.create({"id": f"announced-{message['days']}"})


@app.service_bus_queue_trigger("message", "ServiceBusConnection", "mails")
@app.once("mail", identity=lambda message: message.message_id, in_doubt="repeat")
def send_mail(message: func.ServiceBusMessage) -> None:
    print(f"Mailed {message.message_id}", flush=True)


@app.queue_trigger("message", "jobs", "AzureWebJobsStorage")
def run_job(message: func.QueueMessage) -> None:
    pass
"""

PLAIN_APP = """
import azure.functions as func

app = func.FunctionApp()


@app.service_bus_queue_trigger("message", "ServiceBusConnection", "mails")
def send_mail(message: func.ServiceBusMessage) -> None:
    pass
"""


def test_scheduled_messages_are_delivered_on_request(tmp_path):
    with running(tmp_path, APP, "info") as (folder, dev):

        def command(words, exit_code=0, stdin=""):
            ran = run_in(folder, *shlex.split(words), stdin=stdin)
            assert ran.code == exit_code, ran
            return ran.out + ran.err

        def plan(to, *days):
            command("send plans --wait 200", stdin=json.dumps({"user": "ann", "to": to, "days": days}))

        def until_stored(text):
            deadline = time.monotonic() + TIMEOUT_SECONDS
            while text not in (listed := command("documents list notes")):
                assert time.monotonic() < deadline, listed
                time.sleep(0.2)
            return listed

        def refuse_sends(condition):
            broker = read_object(folder / DEV_SETTINGS)["controls"]["service-bus"]
            data = json.dumps({"entity": "news", "condition": condition}).encode()
            urllib.request.build_opener(urllib.request.ProxyHandler({})).open(
                f"{broker}/sends/refuse", data, 60
            ).close()

        dev.until("Ready")
        plan("news", 30)
        plan("later", 3, 1, 2, 1)  # Duplicate detection drops the last.
        *delivered, history, note = command("send later --scheduled --wait 200").splitlines()[1:]
        assert delivered == ["Delivered later-1.", "Delivered later-2.", "Delivered later-3."]
        assert "No clock has moved" in note
        assert "announced" not in until_stored("<1><2><3>")
        assert "later-3" in command(history[history.index("explain") :])
        assert "later has no scheduled message" in command("send remind --scheduled", exit_code=1)

        assert json.loads(command("send NEWS --scheduled --json --wait 200"))["delivered"] == ["news-30"]
        until_stored("announced-30")

        plan("mails", 7)
        assert "Delivered mails-7." in command("send send_mail --scheduled --wait 200")
        dev.until("Mailed mails-7")

        assert "Service Bus has: later, mails, news, plans" in command("send latter --scheduled", exit_code=2)
        assert "no queue or topic" in command("send %Missing% --scheduled", exit_code=2)
        assert "is a Storage queue" in command("send jobs --scheduled", exit_code=2)

        refuse_sends("com.microsoft:server-busy")
        plan("news", 31)
        assert "The outbox may still have" in command("send news --scheduled --wait 1", exit_code=1)
        refuse_sends(None)
        assert "Delivered news-31." in command("send news --scheduled --wait 300")


def test_an_app_with_only_plain_functions_gets_no_note_about_an_outbox(tmp_path):
    with running(tmp_path, PLAIN_APP, "info") as (folder, dev):
        dev.until("Ready")
        ran = run_in(folder, "send", "mails", "--scheduled", "--json")

    assert json.loads(ran.out)["notes"] == ["mails has no scheduled message."]


@pytest.mark.parametrize("option", ["--id m", "--times 2", "--session s", "--bypass-detection", "--why test"])
def test_an_option_for_a_new_message_is_refused(tmp_path, option):
    ran = run_in(tmp_path, "send", "later", "--scheduled", *option.split())

    assert ran.code == 2
    assert f"Leave out {option.split()[0]}." in ran.err


def test_another_target_is_refused(tmp_path):
    (tmp_path / "other.json").write_text(json.dumps({"Values": {"AzureWebJobsStorage": "UseDevelopmentStorage=true"}}))
    ran = run_in(tmp_path, "send", "later", "--scheduled", "--settings", "other.json")

    assert ran.code == 2
    assert "works only under `dev`" in ran.err
