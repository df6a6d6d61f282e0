"""The report: a table for people, a file for programs."""

import dataclasses
import json
from pathlib import Path

from local.demo.orders.ledger import Ledger as MessageLedger
from local.demo.report import Row, differences, table, write_ledger
from local.demo.run import ledger_of
from local.demo.stage import Balance
from local.demo.stream.ledger import Ledger as EventLedger
from local.demo.summary import Counts, summary

KEYS = [
    "sent",
    "distinct",
    "dropped_by_broker",
    "deliveries",
    "processed",
    "duplicates",
    "dead_lettered",
    "documents",
    "expected",
    "lost",
    "doubled",
    "store_round_trips_per_new_message",
    "of_others",
    "events",
]
EVENT_KEYS = [
    "sent",
    "delivered",
    "processed",
    "duplicates",
    "parked",
    "levels",
    "expected",
    "lost",
    "doubled",
    "store_requests_per_event",
    "of_others",
]


def test_the_file_has_exactly_the_agreed_keys(tmp_path: Path) -> None:
    """Programs read it."""
    message_ledger = MessageLedger(7, 5, 1, 6, 5, 0, {"Malformed": 1}, {"order": 5}, {"order": 5}, 0, 0, 1.0, {})
    event_ledger = EventLedger(4, 6, 3, 2, {"Malformed": 1}, {"tea": "1.5"}, {"tea": "1.5"}, 0, 0, 0.5, {})
    balances = [
        Balance("", (), dataclasses.asdict(message_ledger), Counts(7, 1, 1, 0, 0)),
        Balance("", (), {"events": dataclasses.asdict(event_ledger)}, Counts(4, 0, 1, 0, 0)),
    ]
    write_ledger(ledger_of(balances), tmp_path / "new" / "ledger.json")
    written = json.loads((tmp_path / "new" / "ledger.json").read_text())
    assert list(written) == KEYS
    assert list(written["events"]) == EVENT_KEYS
    assert written.pop("events") == dataclasses.asdict(event_ledger)
    assert written == dataclasses.asdict(message_ledger)


def test_the_table_shows_what_was_found_beside_what_was_expected() -> None:
    """People read it; where nothing is expected, nothing is shown."""
    shown = table("read from the broker", [Row("lost", 0, 0), Row("deliveries", 291, None), Row("trips", 1.2345, 1.0)])
    assert [line.split() for line in shown.splitlines()] == [
        ["read", "from", "the", "broker", "found", "expected"],
        ["lost", "0", "0"],
        ["deliveries", "291"],
        ["trips", "1.234", "1.0"],
    ]


def test_only_what_was_expected_can_differ() -> None:
    """One sentence for each row that is not as it has to be."""
    found = differences([Row("lost", 2, 0), Row("doubled", 0, 0), Row("deliveries", 291, None)])
    assert found == ["lost: 2 found, 0 expected"]


def test_the_summary_has_each_count_under_its_heading() -> None:
    lines = summary({"Orders": Counts(9, 4, 3, 2, 1), "Timer": Counts(6, 4, None, 0, 0)}).splitlines()
    assert [" ".join(line.split()) for line in lines] == [
        "Scenario Sent Duplicates absorbed Rejected Lost Doubled",
        "Orders 9 4 3 2 1",
        "Timer 6 4 - 0 0",
    ]
    assert set(map(len, lines)) == {80}
