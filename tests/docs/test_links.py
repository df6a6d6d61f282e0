"""Checks that the docs' links resolve, and that docs/concepts/failure-modes.md lists exactly the crash tests."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[2]


def names_of_tests_in(*files: str) -> set[str]:
    return {name for file in files for name in re.findall(r"def (test_\w+)", (ROOT / file).read_text())}


def test_failure_modes_names_every_crash_test_and_no_other():
    named = set(re.findall(r"`(test_\w+)`", (ROOT / "docs/concepts/failure-modes.md").read_text()))
    crashes = ("test_crashes", "test_death_before_settlement", "test_stream_crashes", "test_outages")
    published = ("test_outbox", "test_outbox_outages", "test_payments")
    files = (*crashes, *published, "test_sessions", "test_prices", "test_http_failures", "test_timers")
    files += ("test_fatal_messages",)
    assert named == names_of_tests_in(*(f"tests/acceptance/{file}.py" for file in files))


def test_relative_links_point_to_existing_files():
    documents = [*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md"), *ROOT.glob("local/**/README.md")]
    documents = [path for path in documents if "node_modules" not in path.parts]
    broken = [
        f"{path.relative_to(ROOT)}: {link}"
        for path in documents
        for link in re.findall(r"\]\((?!https?:)([^)#]+)\)", path.read_text())
        if not (path.parent / link).exists()
    ]
    assert broken == []
