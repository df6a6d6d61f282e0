"""Runs `send` under `dev`: what it shows of each commit, its timers, and a send during a reload."""

import json
import re
import shlex
from collections import Counter

from tests.support.terminal import run_in

from .test_dev_diagnostics import running

APP = """
from datetime import UTC, datetime, timedelta

import azure.functions as func
from idempotent_consumers import Occurrence
from idempotent_consumers.app import IdempotentApp

app = IdempotentApp(database="shop")
customers = app.container("customers", partition_key="/customerId")
reports = app.container("reports", partition_key="/schedule")
counts = app.table("Counts", partition_key="/customerId")
events = app.topic("shop-events", send_immediately=True)
reminders = app.queue("reminders")
EDITION = 1


@app.on_queue("orders", container=customers, partition="customer_id", publishes=[events, reminders])
async def add_order(order: dict, work) -> None:
    total = await work.get("total") or {"id": "total", "cents": 0}
    work.upsert(total | {"cents": total["cents"] + order["cents"]})
    work.publish(events.message({"customer_id": "c1"}, subject="OrderAdded"))
    work.publish(reminders.message({"pay": True}, delay=timedelta(hours=1)))


@app.on_subscription("shop-events", "reset", container=customers, partition="customer_id")
async def reset(event: dict, work) -> None:
    work.upsert({"id": "total", "cents": 0})


@app.on_subscription("shop-events", "count", container=counts, partition="customer_id")
def count(event: dict, work) -> None:
    work.upsert({"id": "edition", "number": EDITION})


@app.on_event_hub("notes", container=customers, partition="customer_id", entity_id="id")
async def add_note(note: dict, work) -> None:
    work.create(note)


@app.on_timer("0 0 0 1 1 *", name="yearly", container=reports)
async def write_report(occurrence: Occurrence, work) -> None:
    work.create({"id": f"report-{occurrence.due.year}", "edition": EDITION})


async def outstanding(now):
    if not await reports.store.read("backlog", "step-2"):
        for step in "12":
            yield Occurrence("backlog", datetime(2020, 1, 1, tzinfo=UTC), step)


@app.on_timer("0 0 0 1 1 *", name="backlog", container=reports, due=outstanding)
async def catch_up(occurrence: Occurrence, work) -> None:
    work.create({"id": f"step-{occurrence.step}"})


@app.timer_trigger("timer", "0 0 0 1 1 *")
def plain(timer: func.TimerRequest) -> None:
    if EDITION == 2:
        raise ValueError("no such luck")


@app.timer_trigger("timer", "0 0 0 1 1 *")
@app.retry(strategy="fixed_delay", max_retry_count="3", delay_interval="00:00:01")
@app.once("mail", identity=lambda timer: timer.schedule_status["Next"], in_doubt="repeat")
def send_mail(timer: func.TimerRequest) -> None:
    pass
"""
LATEST = "-01-01T00:00:00+00:00)."
OVERSIZED = "x" * 2**21


def test_commits_and_timers(tmp_path):
    with running(tmp_path, APP, "warning") as (folder, dev):

        def send(words, body=None, exit_code=0):
            """Without a body, standard input is larger than any message, so reading it would fail."""
            ran = run_in(folder, "send", *shlex.split(words), stdin=json.dumps(body) if body else OVERSIZED)
            assert ran.code == exit_code, ran
            return ran.out + ran.err

        dev.until("Ready")
        ordered = send("orders --times 2 --bypass-detection --wait 200", {"customer_id": "c1", "cents": 5})
        assert re.sub(r"due [\d :.-]+ UTC", "due TIME", ordered).splitlines()[1:6] == [
            "Copy 1: processed (consumer orders).",
            '  Wrote total in customers c1: {"id":"total","cents":5}',
            '  Published OrderAdded to shop-events: {"customer_id":"c1"}',
            '  Published a message to reminders, due TIME: {"pay":true}',
            "Copy 2: duplicate (consumer orders).",
        ]
        [both] = json.loads(send("shop-events --json --wait 200", {"customer_id": "c2"}))["copies"]
        written = {each["consumer"]: [one["container"] for one in each["commit"]["documents"]] for each in both}
        assert written == {"shop-events/reset": ["customers"], "shop-events/count": ["Counts"]}
        note = {"customer_id": "c1", "id": "n1"}
        assert '\n  Wrote n1 in customers c1: {"customer_id":"c1","id":"n1"}\n' in send("notes --wait 200", note)

        _, first, wrote, second, _ = send("yearly --times 2 --wait 200").splitlines()
        assert (first[:16], first.endswith(LATEST), second[:16]) == ("Run 1: processed", True, "Run 2: duplicate")
        assert wrote.endswith('"edition":1}')
        assert "are 2024-01-01T00:00:00Z and 2025-01-01T00:00:00Z." in send("yearly --id 2024-06-01", exit_code=2)
        caught_up = json.loads(send("backlog --times 2 --json --wait 200"))["copies"]
        assert [[each["outcome"] for each in run] for run in caught_up] == [["processed"] * 2, ["succeeded"]]
        once = send("send_mail --times 2 --subject s --wait 200")
        assert ("Run 2: duplicate (consumer mail" in once, "Ignoring --subject" in once) == (True, True)
        assert "backlog, catch_up, plain, send_mail, write_report, yearly." in send("nothing", exit_code=2)

        (folder / "function_app.py").write_text(APP.replace("EDITION = 1", "EDITION = 2"))
        dev.until("Reloading")
        assert "Run 1: failed. ValueError: no such luck." in send("plain --wait 200", exit_code=1)
        [advice] = [line for line in send("write_report --wait 200").splitlines() if line.startswith("Note: ")]
        assert '"edition":2}' in send(advice.rpartition(" send ")[2] + " --wait 200")


BILLING = """
from datetime import UTC, datetime

from idempotent_consumers import Occurrence
from idempotent_consumers.app import IdempotentApp

app = IdempotentApp(database="shop")
bills = app.container("bills", partition_key="/tenant")


async def tenants_due(now):
    for tenant in range(1200):
        yield Occurrence("billing", datetime(2026, 1, 1, tzinfo=UTC), step=f"t{tenant}")


@app.on_timer("0 0 0 1 1 *", name="billing", container=bills, partition="step", due=tenants_due)
async def bill(occurrence: Occurrence, work) -> None:
    work.create({"id": "bill"})
"""


def test_a_timer_bills_each_of_1200_tenants_once(tmp_path):
    with running(tmp_path, BILLING, "warning") as (folder, dev):
        dev.until("Ready")
        ran = run_in(folder, "send", "billing", "--times", "2", "--json", "--wait", "400")
        outcomes = [Counter(each["outcome"] for each in run) for run in ran.json["copies"]]
        assert outcomes == [{"processed": 1200}, {"duplicate": 1200}]


GYM = """
from idempotent_consumers import Occurrence, Refused
from idempotent_consumers.app import IdempotentApp

app = IdempotentApp(database="gym")
members = app.container("members", partition_key="/member")


@app.on_timer("0 0 0 1 1 *", name="billing", container=members, for_each={"id": "member"})
async def bill(occurrence: Occurrence, work) -> None:
    if occurrence.step == "m3":
        raise KeyError("price")
    if occurrence.step == "m4":
        raise Refused("No plan.")
    work.create({"id": f"bill-{occurrence.due.year}"})
"""


def test_a_run_for_many_members_is_summarised_with_its_unfinished_steps(tmp_path):
    with running(tmp_path, GYM, "warning") as (folder, dev):
        dev.until("Ready")
        members = json.dumps([{"id": "member", "member": f"m{number}"} for number in range(30)])
        assert run_in(folder, "documents", "put", "members", stdin=members).code == 0

        ran = run_in(folder, "send", "billing", "--id", "2025-01-01", "--wait", "200")

        assert ran.code == 1
        assert "Run 1: 28 processed, 1 rejected, 1 failed." in ran.out.splitlines(), ran.out
        assert re.search(r"failed .*/m3\)\. KeyError", ran.out)
        [command] = re.findall(r"^Unfinished steps: .* (timers .*)", ran.out, re.MULTILINE)
        listed = run_in(folder, *command.split(), "--json").json["items"]
        assert {step["partition"]: step["state"] for step in listed} == {"m3": "failing", "m4": "rejected"}
