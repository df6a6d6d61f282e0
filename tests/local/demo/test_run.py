"""One small run on the real stack. Its evidence passes every check, and fails as soon as anything in it is changed."""

import asyncio
import copy
import io
import json
import re
from collections import Counter
from contextlib import redirect_stdout
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from local.demo.database import Document
from local.demo.parameters import Parameters
from local.demo.progress import Progress
from local.demo.run import SETTINGS, Demo
from local.stack import PartFailed, RequestRecord

LEDGER_KEYS = {
    "": "sent distinct dropped_by_broker deliveries processed duplicates dead_lettered documents expected lost doubled"
    " store_round_trips_per_new_message of_others web payments outbox sessions events days prices deposits"
    " payouts billing",
    "web": "created replayed refused contradictions orders lost doubled",
    "payments": "orders charged declined uncertain charged_twice lost",
    "outbox": "staged sent sent_again dropped_by_broker parked unsent consumed lost doubled",
    "sessions": "sent deliveries processed dead_lettered out_of_order lost doubled",
    "events": "sent delivered processed duplicates parked levels expected lost doubled store_requests_per_event"
    " of_others",
    "days": "closed right expected",
    "prices": "sent delivered articles overwritten_by_older wrong",
    "deposits": "sent applied_during_failures failing store_requests_per_message_on_busy_key lost doubled",
    "payouts": "sent stopped lost doubled",
    "billing": "members charged_before_kill missed charged_twice",
}


@pytest.fixture(scope="module")
def finished(tmp_path_factory):
    logs = tmp_path_factory.mktemp("demo")
    with redirect_stdout(io.StringIO()) as output:
        demo = Demo(Parameters(orders=12, duplicates=0.5, crashes=2, events=150, seed=5), logs)
        evidence = asyncio.run(demo.execute())
        code = demo.report(evidence)
    text = output.getvalue().replace(str(logs), "local/.run")
    ledger = json.loads((logs / "ledger.json").read_text())
    return SimpleNamespace(demo=demo, evidence=evidence, code=code, output=text, ledger=ledger, logs=logs)


def test_a_correct_run_passes_and_its_summary_fits_a_screen(finished):
    assert finished.code == 0, finished.output
    lines = finished.output.splitlines()
    assert max(map(len, lines)) <= 80
    assert sum(line.startswith("Killed worker") for line in lines) == 2
    screen = finished.output[finished.output.index("Scenario  ") :].splitlines()
    assert len(screen) < 24
    heading, *rows = (line.split() for line in screen[: screen.index("")])
    assert heading == ["Scenario", "Sent", "Duplicates", "absorbed", "Rejected", "Lost", "Doubled"]
    assert [row[-2:] for row in rows] == [["0", "0"]] * 11
    assert all(int(row[-4]) > 0 for row in rows)
    assert rows[5][-5:-2] == ["150", "46", "11"]
    assert rows[6][-3] == "-"


def test_the_ledger_has_its_released_keys_and_shows_that_work_was_repeated(finished):
    ledger = finished.ledger
    for section, keys in LEDGER_KEYS.items():
        assert set(ledger[section] if section else ledger) == set(keys.split())
    assert ledger["documents"] == ledger["expected"]
    assert ledger["payments"]["orders"] == ledger["documents"]["order"] + ledger["web"]["orders"] == 27
    assert ledger["dropped_by_broker"] > 0
    assert ledger["deliveries"] > ledger["sent"] - ledger["dropped_by_broker"]
    assert ledger["prices"]["delivered"] >= 2 * ledger["prices"]["sent"] > 0
    assert ledger["events"]["delivered"] > ledger["events"]["sent"]
    # Timing decides the hub's batches here. tests/retail/test_wiring.py counts the requests for a given batch.
    assert ledger["events"]["store_requests_per_event"] > 0
    assert ledger["deposits"]["store_requests_per_message_on_busy_key"] > 0


def test_the_run_leaves_traces_and_metrics(finished):
    spans = {json.loads(line)["name"] for line in (finished.logs / "traces.jsonl").read_text().splitlines()}
    assert {"process orders", "commit orders", "process stock-movements", "commit stock"} <= spans
    consumers = set(re.findall(r"consumer=(\w+)", (finished.logs / "telemetry.txt").read_text()))
    assert {"place_order", "register_customer", "record_movement", "notify_customer", "charge_payment"} <= consumers


class Results:
    """A copy of a run's results, with ways to falsify them."""

    def __init__(self, finished):
        self.demo = copy.copy(finished.demo)
        self.demo.scenarios = copy.deepcopy(finished.demo.scenarios)
        self.evidence = copy.deepcopy(finished.evidence)
        self.scenarios = {scenario.ledger_key or "orders": scenario for scenario in self.demo.scenarios}
        self.responses = self.scenarios["web"].responses
        self.deposits = self.scenarios["deposits"]
        self.parked = self.evidence.parked["record_movement"]

    def find(self, container, kind, partition=""):
        return next(each for each in self.evidence.of_kind(container, kind) if each.partition.startswith(partition))

    def lose(self, container, *where):
        self.evidence.documents[container].remove(self.find(container, *where))

    def double(self, container, *where):
        self.evidence.documents[container].append(self.find(container, *where))

    def add(self, container, partition, **content):
        self.evidence.documents[container].append(Document(container, partition, content))

    def change(self, container, *where, **fields):
        self.find(container, *where).content.update(fields)

    def record_steps(self, *steps):
        self.change("orders", "order", self.scenarios["sessions"].order_ids[0], steps=[{"step": s} for s in steps])

    def miscount_stock(self, by):
        self.find("stock", "level").content["count"] += by

    def apply_older_price(self):
        prices = self.scenarios["prices"]
        sent = (price for batch in prices.batches for price in batch)
        older = next(price for price in sent if price.revision < prices.newest_revisions[price.sku])
        stored = next(each for each in self.evidence.documents["prices"] if each.partition == older.sku)
        stored.content.update(version=older.revision, price=older.amount)

    def respond_again(self, **changes):
        self.responses.append(self.responses[0]._replace(**changes))

    def set_replayed(self, replayed):
        self.responses[:] = [response._replace(replayed=replayed) for response in self.responses]

    def drop_no_copy(self):
        queue = self.evidence.queues["orders"]
        self.set_counts("orders", dropped_as_duplicate=0, completed=queue.completed + queue.dropped_as_duplicate)

    def read_before_commits(self):
        requests = self.evidence.requests["orders"]
        requests[:0] = [RequestRecord(0, "Read", "orders", each.partition_key, 404) for each in requests]

    def send_nothing_again(self):
        sent = sum(each.content["destination"] == "order-events" for each in self.evidence.of_kind("orders", "outbox"))
        self.evidence.topics["order-events"] = replace(self.evidence.topics["order-events"], sent=sent)
        self.evidence.customer_events = list(set(self.evidence.customer_events))

    def set_counts(self, queue, **counts):
        self.evidence.queues[queue] = replace(self.evidence.queues[queue], **counts)


UNCERTAIN = {"consumer": "charge_payment", "messageId": "1", "claim": {"refusal": {"reason": "Uncertain"}}}

# The scenario, a change of its results, the summary's Lost and Doubled, and the start of a mismatch.
FAULTS = [
    ("orders", lambda r: r.lose("orders", "order-line", "1001"), 1, 0, "lost"),
    ("orders", lambda r: r.double("orders", "order-line", "1001"), 0, 1, "doubled"),
    ("orders", lambda r: r.lose("customers", "customer"), 2, 0, "processed"),
    ("orders", lambda r: r.change("orders", "order", "1001", customerId="C-0"), 1, 1, "lost"),
    ("orders", lambda r: r.add("orders", "unknown", type="refund"), 0, 1, "documents refund"),
    ("orders", lambda r: r.evidence.dead_letter_reasons.pop("Malformed"), 0, 0, "dead-lettered Malformed"),
    ("orders", lambda r: r.evidence.dead_letter_reasons.update(["Other"]), 0, 0, "dead-lettered Other"),
    ("orders", lambda r: r.set_counts("orders", dropped_as_duplicate=99), 0, 0, "dropped by the broker"),
    ("orders", lambda r: r.set_counts("orders", completed=0), 0, 0, "duplicates absorbed"),
    ("web", lambda r: r.set_replayed(False), 0, 0, "replayed responses"),
    ("web", lambda r: r.lose("orders", "order", "web-"), 1, 0, "lost"),
    ("web", lambda r: r.double("orders", "order", "web-"), 0, 1, "doubled"),
    ("web", lambda r: r.respond_again(body=r.responses[0].body + " "), 0, 0, "conflicting responses"),
    ("web", lambda r: r.responses.pop(), 0, 0, "rejected for a key with other content"),
    ("payments", lambda r: r.evidence.charges.pop(), 1, 0, "lost"),
    ("payments", lambda r: r.evidence.charges.append(r.evidence.charges[0]), 0, 1, "charged twice"),
    ("payments", lambda r: r.lose("orders", "payment", "web-"), 1, 0, "lost"),
    ("payments", lambda r: r.add("orders", "1001", type="marker", marker=UNCERTAIN), 0, 0, "uncertain"),
    ("outbox", lambda r: r.lose("orders", "notification"), 1, 0, "lost"),
    ("outbox", lambda r: r.double("orders", "notification"), 0, 1, "doubled"),
    ("outbox", lambda r: r.evidence.customer_events.clear(), 1, 0, "lost"),
    ("outbox", lambda r: r.evidence.customer_events.append(("C-1", "another id")), 0, 1, "doubled"),
    ("outbox", lambda r: r.change("orders", "outbox", destination="customer-events"), 1, 1, "lost"),
    ("outbox", lambda r: r.change("orders", "outbox", destination="elsewhere"), 1, 0, "lost"),
    ("outbox", lambda r: r.change("orders", "outbox", parked={}), 0, 0, "parked"),
    ("outbox", lambda r: r.find("orders", "outbox").content.pop("sentAt"), 0, 0, "unsent"),
    ("outbox", lambda r: r.send_nothing_again(), 0, 0, "the relay died"),
    ("sessions", lambda r: r.record_steps("picked", "packed"), 1, 0, "lost"),
    ("sessions", lambda r: r.record_steps("picked", "packed", "packed", "shipped"), 0, 1, "doubled"),
    ("sessions", lambda r: r.record_steps("packed", "picked", "shipped"), 0, 0, "orders with steps out of order"),
    ("sessions", lambda r: r.set_counts("order-steps", dead_lettered=1), 0, 0, "dead-lettered"),
    ("events", lambda r: r.lose("stock", "movement"), 1, 0, "lost"),
    ("events", lambda r: r.double("stock", "movement"), 0, 1, "doubled"),
    ("events", lambda r: r.lose("stock", "marker"), 1, 0, "processed"),
    ("events", lambda r: r.miscount_stock(-2), 2, 0, "lost"),
    ("events", lambda r: r.miscount_stock(+2), 0, 2, "doubled"),
    ("events", lambda r: r.change("stock", "level", sum="many"), 1, 1, "stock of"),
    ("events", lambda r: r.add("stock", "tea-m", type="refund"), 0, 1, "doubled"),
    ("events", lambda r: r.parked.pop(), 1, 0, "parked"),
    ("events", lambda r: r.parked.append(r.parked.pop()._replace(body=b"other")), 1, 1, "lost"),
    ("days", lambda r: r.lose("warehouses", "closed-day"), 1, 0, "days closed"),
    ("days", lambda r: r.double("warehouses", "closed-day"), 0, 1, "days closed"),
    ("days", lambda r: r.change("warehouses", "closed-day", left="0.0001"), 1, 1, "with the sums"),
    ("prices", lambda r: r.evidence.documents["prices"].pop(), 1, 0, "wrong"),
    ("prices", lambda r: r.apply_older_price(), 0, 1, "overwritten by an older price"),
    ("prices", lambda r: r.evidence.documents["prices"][0].content.update(price="0.00"), 1, 0, "wrong"),
    ("payouts", lambda r: r.scenarios["payouts"].transfers.subtract(["killed-before"]), 1, 0, "lost"),
    ("payouts", lambda r: r.scenarios["payouts"].transfers.update(["killed-after"]), 0, 1, "doubled"),
    ("billing", lambda r: r.scenarios["billing"].charges.subtract(["member-007"]), 1, 0, "missed"),
    ("billing", lambda r: r.scenarios["billing"].charges.update(["member-007"]), 0, 1, "charged twice"),
    ("billing", lambda r: r.scenarios["billing"].invoices.subtract(["member-007"]), 0, 0, "missing or surplus"),
    ("billing", lambda r: setattr(r.scenarios["billing"], "charged_before_kill", 150), 0, 0, "the worker was not"),
    ("deposits", lambda r: r.deposits.balances.subtract(["busy"]), 1, 0, "lost"),
    ("deposits", lambda r: r.deposits.balances.update(["busy"]), 0, 1, "doubled"),
    ("deposits", lambda r: setattr(r.deposits, "applied_meanwhile", 0), 0, 0, "healthy deposits"),
    ("deposits", lambda r: setattr(r.deposits, "waiting_meanwhile", 0), 0, 0, "failing deposits"),
]


@pytest.mark.parametrize(("key", "falsify", "lost", "doubled", "mismatch"), FAULTS)
def test_a_wrong_result_fails_the_run(finished, key, falsify, lost, doubled, mismatch):
    results = Results(finished)
    falsify(results)
    output = io.StringIO()
    results.demo.progress = Progress(output)

    assert results.demo.report(results.evidence) == 1

    name = results.scenarios[key].name
    assert f"MISMATCH {name}: {mismatch}" in output.getvalue()
    (row,) = (line for line in output.getvalue().splitlines() if line.startswith(name))
    assert row.split()[-2:] == [str(lost), str(doubled)]


HARMLESS = {
    "retried requests": lambda r: r.read_before_commits(),
    "no shared commits": lambda r: setattr(r.deposits, "busy_requests", 400),
    "retried HTTP orders": lambda r: r.set_replayed(True),
    "copies after the window": lambda r: r.drop_no_copy(),
    "another consumer's message": lambda r: r.add("orders", "1001", type="outbox", destination="invoices"),
}


@pytest.mark.parametrize("change", HARMLESS)
def test_what_a_slow_machine_or_an_added_consumer_causes_does_not_fail_the_run(finished, change):
    results = Results(finished)
    HARMLESS[change](results)
    assert results.demo.report(results.evidence) == 0


def test_the_table_has_a_lost_and_a_doubled_write_for_every_scenario(finished):
    scenarios = set(Results(finished).scenarios)
    assert {key for key, _, lost, doubled, _ in FAULTS if lost and not doubled} == scenarios
    assert {key for key, _, lost, doubled, _ in FAULTS if doubled and not lost} == scenarios


@pytest.mark.parametrize(
    ("key", "container", "partition"), [("orders", "customers", "C-1"), ("events", "stock", "tea-m")]
)
def test_the_documents_of_a_consumer_that_a_user_adds_are_not_doubled_writes(finished, key, container, partition):
    results = Results(finished)
    results.add(container, partition, type="marker", marker={"consumer": "audit", "messageId": "1"})
    results.add(container, partition, type="audit")
    results.evidence.consumer_groups["stock-movements"] = 2
    scenario = results.scenarios[key]

    report = scenario.check(results.evidence)

    assert report.mismatches() == []
    assert report.ledger()["of_others"]["audit"] == 2
    assert (report.ledger()["duplicates"] is None) == (key == "events")


def test_the_full_table_shows_what_was_found_beside_what_was_expected(finished):
    results = Results(finished)
    results.deposits.balances = Counter()
    results.deposits.busy_requests = 50
    lines = [" ".join(line.split()) for line in results.deposits.check(results.evidence).table().splitlines()]
    assert lines[0] == "read from the broker and the database found expected"
    assert {"lost 284 0", "store requests per message on the busy key 0.3125"} <= set(lines)


@pytest.mark.parametrize(
    ("error", "reason"),
    [
        (TimeoutError(), "TimeoutError"),
        (OSError("full"), "OSError: full"),
        (PartFailed("cosmos ended"), "cosmos ended"),
    ],
)
async def test_a_failed_run_names_the_error(error, reason, tmp_path, monkeypatch, capsys):
    monkeypatch.setattr("local.demo.run.require_whole_shop", AsyncMock())
    monkeypatch.setattr(Demo, "execute", AsyncMock(side_effect=error))
    assert await Demo(Parameters(orders=2, events=0), tmp_path).run() == 1
    assert capsys.readouterr().err == f"\nThe run failed: {reason}\nLogs are in {tmp_path}.\n"


async def test_a_run_that_gives_up_says_what_was_waiting_and_has_no_results(tmp_path, monkeypatch, capsys):
    async def send_and_wait(context):
        await context.bus.send(orders.orders[0].message())
        monkeypatch.setattr("local.demo.waiting.STALL_SECONDS", 0)
        await context.bus.until_empty("orders")

    monkeypatch.setitem(SETTINGS, "AzureWebJobs.place_order.Disabled", "true")
    (tmp_path / "ledger.json").write_text("{}")
    demo = Demo(Parameters(orders=2, crashes=0, events=0), tmp_path)
    orders, *others = demo.scenarios
    orders.run = send_and_wait
    for scenario in others:
        scenario.run = AsyncMock()

    assert await demo.run() == 1

    output = "".join(capsys.readouterr())
    assert "Messages waiting: {'orders': 1}" in output
    assert re.findall("Not finished: (.*)", output) == [orders.name]
    assert not re.search("(?i)lost|doubled|mismatch", output)
    assert not (tmp_path / "ledger.json").exists()
