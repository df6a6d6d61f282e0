"""Checks the changelog's headings against the version and the recorded releases."""

import re

from shared import __version__
from tests.docs.pages import ROOT

from .recorded import RELEASES


def test_the_changelog_has_an_entry_for_this_version_and_names_each_recorded_release():
    changelog = (ROOT / "CHANGELOG.md").read_text()

    assert re.findall(r"^## ([\d.]+)", changelog, re.MULTILINE)[0] == __version__
    assert re.findall(r"^## .*, commit `(\w+)`", changelog, re.MULTILINE) == list(reversed(RELEASES))
