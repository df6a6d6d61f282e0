"""The whole demo, small: real parts, real SDKs, Microsoft's worker, the app of this checkout; and how it fails."""

import json
from pathlib import Path

import pytest

from local.demo.outbox.plan import NEWS, SUBSCRIBERS
from local.demo.parameters import Parameters
from local.demo.run import run, why
from local.demo.stream.events import Fate
from local.demo.stream.plan import draw
from local.stack import PartFailed


async def test_a_small_run_loses_and_doubles_nothing(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """One worker dies before its commit and one after, for orders and for events; nobody would know."""
    assert await run(Parameters(orders=12, duplicates=0.5, crashes=2, events=150, seed=5), tmp_path) == 0
    ledger = json.loads((tmp_path / "ledger.json").read_text())
    assert (ledger["lost"], ledger["doubled"], ledger["store_round_trips_per_new_message"]) == (0, 0, 1.0)
    assert ledger["documents"] == ledger["expected"]
    assert ledger["deliveries"] > ledger["sent"] - ledger["dropped_by_broker"]

    web = ledger["web"]
    assert (web["lost"], web["doubled"], web["contradictions"], web["refused"]) == (0, 0, 0, 1)

    outbox = ledger["outbox"]
    assert (outbox["lost"], outbox["doubled"], outbox["unsent"], outbox["parked"]) == (0, 0, 0, 0)
    orders = ledger["documents"]["order"] + web["orders"]
    assert outbox["sent"] == outbox["staged"] == NEWS * orders + ledger["documents"]["customer"]
    assert outbox["sent_again"] >= 1

    payments = ledger["payments"]
    assert (payments["uncertain"], payments["charged_twice"], payments["lost"]) == (0, 0, 0)
    assert payments["charged"] + payments["declined"] == payments["orders"] == orders

    steps, prices = ledger["sessions"], ledger["prices"]
    assert (steps["out_of_order"], steps["lost"], steps["doubled"], steps["dead_lettered"]) == (0, 0, 0, 0)
    assert (prices["overwritten_by_older"], prices["wrong"]) == (0, 0)
    assert prices["delivered"] >= 2 * prices["sent"] > 0

    streamed, events = ledger["events"], draw(events=150, duplicates=0.5, crashes=2, seed=5)
    assert (streamed["lost"], streamed["doubled"], streamed["sent"]) == (0, 0, 150)
    assert streamed["levels"] == streamed["expected"]
    assert streamed["parked"] == {str(fate): n for fate, n in events.fates().items() if fate.is_parked}
    assert streamed["delivered"] > streamed["sent"]
    assert 0 < streamed["store_requests_per_event"] < 1

    deposits = ledger["deposits"]
    assert (deposits["applied_during_failures"], deposits["failing"]) == (100, 24)
    assert 0 < deposits["store_requests_per_message_on_busy_key"] < 2

    lines = capsys.readouterr().out.replace(str(tmp_path), "local/.run").splitlines()
    screen = lines[next(n for n, line in enumerate(lines) if line.startswith("Scenario")) :]
    assert len(screen) < 24
    assert max(map(len, lines)) <= 80
    assert sum(line.startswith("Killed worker") for line in lines) == 2
    rows = [line.split()[-5:] for line in screen[1 : screen.index("")]]
    assert [row[-2:] for row in rows] == [["0", "0"]] * 9
    assert all(int(row[1]) > 0 for row in rows)
    assert rows[5][:3] == ["150", str(events.fates()[Fate.ABSORBED]), str(sum(streamed["parked"].values()))]

    spans = [json.loads(line) for line in (tmp_path / "traces.jsonl").read_text().splitlines()]
    assert {"process orders", "commit orders", "process stock-movements", "commit stock"} <= {s["name"] for s in spans}

    told = (tmp_path / "telemetry.txt").read_text()
    names = ("place_order", "register_customer", "record_movement", *SUBSCRIBERS)
    assert all(f"consumer={name}" in told for name in names)


def test_a_failure_without_a_text_is_told_by_its_class() -> None:
    """Deadlines say nothing of themselves."""
    assert why(TimeoutError(), []) == "The run failed: TimeoutError"
    assert why(OSError("no room"), []) == "The run failed: OSError: no room"


def test_what_went_wrong_before_the_failure_is_told_too() -> None:
    """Evidence of a run that stands still can be unreadable for the same reason."""
    told = why(PartFailed("cosmos ended by itself"), ["for 30 s nothing moved: 3 of 7"])
    assert told == "for 30 s nothing moved: 3 of 7\nThe run failed: cosmos ended by itself"
