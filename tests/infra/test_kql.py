"""Tests with Microsoft's KQL parser that every query has valid syntax and uses only known tables and columns."""

import pytest

from tests.support.restore_script import keys_query

from .kusto import analyze
from .tree import ROOT

FILES = {
    str(path.relative_to(ROOT)): path for top in ("infra", "shared") for path in sorted((ROOT / top).rglob("*.kql"))
}
GUIDE = "docs/examples/restore.sh"
PARAMETERS = {
    "came-again": "let since = datetime(2026-01-01); let keys = dynamic(['a']); ",
    "message-ids": "let since = datetime(2026-01-01); let ids = dynamic(['a']); let prefix = ''; ",
    "failures": "let since = datetime(2026-01-01); let consumers = dynamic(['a']); "
    "let outcomes = dynamic(['failed']); let ids = dynamic([]); ",
}
"""Maps a query's name to sample `let` statements. They define the variables that its caller normally supplies."""
MISTAKES = {
    "KS006": "traces | summarize latest = max(timestamp) | order by latest desc",
    "KS142": "customMetrics | project valueSun",
    "KS204": "AppTraces | count",
}


@pytest.fixture(scope="module")
def analyzed(tmp_path_factory):
    queries = {code: ("component", text) for code, text in MISTAKES.items()}
    for name, path in FILES.items():
        scope = "workspace" if path.parent.name == "workspace-alerts" else "component"
        queries[name] = scope, PARAMETERS.get(path.stem, "") + path.read_text()
    queries[GUIDE] = "component", keys_query(tmp_path_factory.mktemp("shell"))
    return analyze(queries)


@pytest.mark.parametrize("name", [*FILES, GUIDE])
def test_a_query_parses_and_binds(analyzed, name):
    assert analyzed[name]["errors"] == []


@pytest.mark.parametrize("name", [name for name in FILES if "alerts/" in name])
def test_an_alert_query_returns_a_number_for_each_subject(analyzed, name):
    assert analyzed[name]["columns"]["subject"] == "string"
    assert analyzed[name]["columns"]["value"] in {"real", "long"}


@pytest.mark.parametrize("code", MISTAKES)
def test_a_reserved_word_an_unknown_column_and_an_unknown_table_are_reported(analyzed, code):
    assert code in " ".join(analyzed[code]["errors"])
