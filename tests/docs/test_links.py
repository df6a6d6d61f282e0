"""Checks that every relative link in the repository's Markdown files leads to an existing file and heading."""

import re
from collections import Counter
from functools import cache
from urllib.parse import unquote

import pytest

from .markdown import markdown_files, without_code_blocks
from .pages import ROOT

_INLINE_CODE = re.compile(r"(`+).+?\1")
_LINK = re.compile(r'(?:\]\(|\b(?:src|srcset|href)=")(?!\w+:)([^)"\s]+)')


def slug(heading):
    """Return GitHub's anchor for a heading: its visible text in lower case, without punctuation, joined by hyphens."""
    text = re.sub(r"\[(.*?)\]\(.*?\)", r"\1", heading)
    return re.sub(r"[^\w\- ]", "", text.strip().lower()).replace(" ", "-")


@cache
def anchors_of(file):
    text, seen = without_code_blocks(file.read_text(encoding="utf-8")), Counter()
    anchors = set(re.findall(r'<\w+ (?:id|name)="(.+?)"', text))
    for name in map(slug, re.findall(r"^#{1,6} (.+)", text, re.MULTILINE)):
        anchors.add(f"{name}-{seen[name]}" if seen[name] else name)
        seen[name] += 1
    return anchors


def broken_links(file):
    text = _INLINE_CODE.sub("", without_code_blocks(file.read_text(encoding="utf-8")))
    broken = []
    for link in _LINK.findall(text):
        path, _, anchor = unquote(link).partition("#")
        target = file.parent / path if path else file
        if not target.exists() or (anchor and target.suffix == ".md" and anchor not in anchors_of(target)):
            broken.append(link)
    return broken


def test_relative_links_lead_to_existing_files_and_headings():
    broken = {str(file.relative_to(ROOT)): links for file in markdown_files() if (links := broken_links(file))}
    assert broken == {}


@pytest.mark.parametrize(
    ("link", "is_broken"),
    [
        ("other.md#topologyjson", False),
        ("other.md#one-message-send---id", False),
        ("other.md#limits-1", False),
        ("#own", False),
        ("https://example.org/missing.md#missing", False),
        ("other.md#limits-2", True),
        ("other.md#a-comment", True),
        ("other.md#Limits", True),
        ("missing.md", True),
        ("#limits", True),
    ],
)
def test_links_are_judged_as_github_would(tmp_path, link, is_broken):
    other = "# topology.json\n## One message (`send --id`)\n## Limits\n## Limits\n```sh\n# A comment\n```\n"
    (tmp_path / "other.md").write_text(other)
    (page := tmp_path / "page.md").write_text(f"# Own\nSee [`this`]({link}), but not `[code](missing.md)`.\n")
    assert broken_links(page) == [link] * is_broken
