"""Checks that the README tables match the recorded benchmark results, and that `make bench` runs every benchmark."""

from pathlib import Path

from bench import cost
from bench.__main__ import MEASUREMENTS


def test_the_readme_tables_match_cost_json() -> None:
    """If this fails, run `bench/.venv/bin/python -m bench peers --keep` on an idle machine."""
    for file, table in cost.tables(cost.read()):
        assert table in file.read_text(), file


def test_make_bench_runs_every_benchmark_module() -> None:
    files = Path(cost.ROOT, "bench").glob("[!_]*.py")
    assert {file.stem for file in files if "ArgumentParser(" in file.read_text()} == set(MEASUREMENTS)
