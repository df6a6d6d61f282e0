"""Runs an app of docs/examples under `dev`, and follows the transcript that has its name."""

from pathlib import Path

import pytest

from tests.docs.pages import source_of

from .reader import follow

TRANSCRIPTS = sorted(Path(__file__).with_name("examples").glob("*.md"))


@pytest.mark.parametrize("transcript", TRANSCRIPTS, ids=lambda transcript: transcript.stem)
def test_an_example_gives_the_output_of_its_transcript(transcript, environment, tmp_path, tmp_path_factory):
    source = source_of(f"examples/{transcript.stem}.py")
    page = tmp_path_factory.mktemp("page") / transcript.name
    page.write_text(f'```python title="function_app.py"\n{source}```\n{transcript.read_text()}')

    follow(page, tmp_path, environment)
