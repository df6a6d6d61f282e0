"""Checks that the manual names releases by their versions, and does not list tests."""

import re

import pytest

from .markdown import markdown_files, without_code_blocks
from .pages import ROOT

RELEASES = [folder.name for folder in ROOT.glob("tests/compat/releases/*/")]
_TEST_NAME = re.compile(r"\btest_\w+\b(?!\.py)")


@pytest.mark.parametrize("file", markdown_files(), ids=lambda file: file.relative_to(ROOT).as_posix())
def test_a_page_has_no_commit_hash_and_no_test_name(file):
    text = file.read_text(encoding="utf-8")
    allowed = 1 if file == ROOT / "CHANGELOG.md" else 0  # Each release's heading has its commit.
    assert [commit for commit in RELEASES if text.count(commit) > allowed] == []
    assert _TEST_NAME.findall(without_code_blocks(text)) == []
