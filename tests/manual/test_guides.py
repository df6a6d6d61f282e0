"""Follows each guide with the built wheel, and compares the output that it shows with the real output.

`RECORD=1 pytest tests/manual -k PAGE` writes the real output of each command that differs into the page.
"""

import certifi
import pytest

from tests.docs.pages import ROOT

from .reader import SAMPLE_PAGE, follow

GUIDES = [
    page for page in sorted(ROOT.glob("docs/*.md")) if "```console\n" in page.read_text() and page.name != SAMPLE_PAGE
]


@pytest.mark.parametrize("page", GUIDES, ids=lambda page: page.name)
def test_a_guide_shows_real_output(page, environment, tmp_path):
    if "import httpx" in page.read_text():  # It loads certificates even for HTTP, and refuses the tests' empty bundle.
        environment = environment | {"SSL_CERT_FILE": certifi.where()}
    follow(page, tmp_path, environment)
