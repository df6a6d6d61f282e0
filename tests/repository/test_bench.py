"""Checks the README's benchmark tables, the list of benchmarks, and the totals that the traffic benchmark verifies."""

from pathlib import Path

import pytest

from bench import cost, traffic
from bench.__main__ import MEASUREMENTS


def test_the_readme_tables_match_cost_json() -> None:
    """If this fails, run `bench/.venv/bin/python -m bench peers --keep` on an idle machine."""
    for file, table in cost.tables(cost.read()):
        assert table in file.read_text(), file


def test_the_main_readme_quotes_cost_json() -> None:
    text, costs = " ".join(Path(cost.ROOT, "README.md").read_text().split()), cost.read()
    for name in ("this library, default telemetry", "by hand: transactional batch", "this library, once"):
        assert f"{costs[name]['new'].cpu_ratio:.1f} times" in text, name


def test_make_bench_runs_every_benchmark_module() -> None:
    files = Path(cost.ROOT, "bench").glob("[!_]*.py")
    assert {file.stem for file in files if "ArgumentParser(" in file.read_text()} == set(MEASUREMENTS)


def test_the_traffic_benchmark_notices_a_deposit_on_the_wrong_account() -> None:
    first, second = messages = traffic.deposits("clean", 2)
    traffic.check_totals([{"account": each["account"], "deposits": 1} for each in (first, second)], messages)
    with pytest.raises(ValueError, match="1 deposits are lost, and 1 doubled"):
        traffic.check_totals([{"account": first["account"], "deposits": 2}], messages)
