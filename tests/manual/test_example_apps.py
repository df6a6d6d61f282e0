"""Runs an app of docs/examples under `dev`, and follows the transcripts that the manual shows, and then its own."""

import re
from pathlib import Path

import pytest

from tests.docs.pages import ROOT, source_of

from .reader import follow

TRANSCRIPTS = sorted(Path(__file__).with_name("examples").glob("*.md"))


@pytest.mark.parametrize("transcript", TRANSCRIPTS, ids=lambda transcript: transcript.stem)
def test_an_example_gives_the_output_of_its_transcript(transcript, environment, tmp_path, tmp_path_factory):
    source = source_of(f"examples/{transcript.stem}.py")
    page = tmp_path_factory.mktemp("page") / transcript.name
    manual = "".join(guide.read_text() for guide in sorted(ROOT.glob("docs/*.md")))
    shown = re.findall(rf'^```console title="{transcript.stem}.py"\n(.*?)^```$', manual, re.MULTILINE | re.DOTALL)
    blocks = "".join(f"```console\n{block}```\n" for block in shown)
    page.write_text(f'```python title="function_app.py"\n{source}```\n{blocks}{transcript.read_text()}')

    follow(page, tmp_path, environment)
