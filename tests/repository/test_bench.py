"""Checks how the benchmarks publish their figures, which messages they deliver, and the totals that they verify."""

import re
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import pytest

from bench import cost, traffic
from bench.__main__ import MEASUREMENTS, PAGE, with_tables
from bench.measuring import Phase, as_delivery, enqueued, received
from shared.idempotency import Delivery


def test_the_readme_tables_match_cost_json() -> None:
    """If this fails, run `bench/.venv/bin/python -m bench peers --keep` on an idle machine."""
    for table in cost.tables(cost.read()):
        assert table in PAGE.read_text()


def test_keep_replaces_only_the_tables_that_were_printed() -> None:
    page = "Text\n\n| a |\n|---|\n| 1 |\n| 2 |\n\n| b |\n|---|\n| 3 |\n"
    assert (
        with_tables(page, "Progress\n| a |\n|---|\n| 4 |\n") == "Text\n\n| a |\n|---|\n| 4 |\n\n| b |\n|---|\n| 3 |\n"
    )
    with pytest.raises(LookupError, match=r"header \| c \|"):
        with_tables(page, "| c |\n|---|\n| 4 |\n")


@pytest.mark.parametrize(
    ("phase", "delivery_count", "is_enqueued_again"),
    [(Phase.NEW, 1, False), (Phase.REDELIVERED, 2, False), (Phase.HOT, 1, True), (Phase.COLD, 1, True)],
)
def test_only_a_resend_has_a_later_place_in_the_queue(
    phase: Phase, delivery_count: int, is_enqueued_again: bool
) -> None:
    order = enqueued(Delivery(source="orders", message_id="1", body=b"{}"))
    original = replace(order, enqueued_at=datetime(2026, 1, 1, tzinfo=UTC))
    copy = as_delivery(received(original, phase))
    assert (copy.message_id, copy.body, copy.attempt) == (original.message_id, original.body, delivery_count)
    assert (copy.enqueued_at > original.enqueued_at) == is_enqueued_again
    assert (copy.system_properties != original.system_properties) == is_enqueued_again


def test_the_main_readme_quotes_the_benchmarks() -> None:
    text = " ".join(Path(cost.ROOT, "README.md").read_text().split())
    new = {name: phases[Phase.NEW].cpu_ratio for name, phases in cost.read().items()}
    by_hand = new["by hand: transactional batch"]
    default = new["this library, default telemetry"] / by_hand
    without_telemetry = new["this library, no telemetry"] / by_hand
    assert f"{default:.1f} times as much CPU as a hand-written batch, or {without_telemetry:.1f} times" in text
    [table_keys] = re.findall(r"\| this library, once \| ([\d.]+) ×", PAGE.read_text())
    assert f"{float(table_keys):.1f} times as much CPU as two hand-written calls" in text


def test_make_bench_runs_every_benchmark_module() -> None:
    files = Path(cost.ROOT, "bench").glob("[!_]*.py")
    assert {file.stem for file in files if "ArgumentParser(" in file.read_text()} == set(MEASUREMENTS)


def test_the_traffic_benchmark_notices_a_deposit_on_the_wrong_account() -> None:
    first, second = sent = traffic.deposits("clean", 2)
    traffic.check_totals([{"account": each["account"], "deposits": 1} for each in (first, second)], sent)
    with pytest.raises(ValueError, match="1 deposits are lost, and 1 doubled"):
        traffic.check_totals([{"account": first["account"], "deposits": 2}], sent)
