"""Which words reach a command, and where the app's own output goes."""

import json

import pytest

from tests.support.terminal import run_in

APP = """
from idempotent_consumers.app import IdempotentApp

print("Imported.")
app = IdempotentApp(database="hotel")
"""


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "function_app.py").write_text(APP)
    (tmp_path / "settings.json").write_text(json.dumps({"Values": {}}))
    return tmp_path


@pytest.mark.parametrize(
    ("words", "error"),
    [
        (["\r"], "Missing argument 'CONSUMER'"),
        ([""], "Missing argument 'FILE'"),
        (["bookings", "file", "--since", "\r"], "Invalid value for '--since'"),
    ],
    ids=["blank line", "empty word", "an option's value"],
)
def test_only_a_blank_line_of_a_windows_file_is_dropped(folder, words, error):
    assert error in run_in(folder, "outbox", "export", *words).err


def test_an_export_to_a_folder_is_refused(folder):
    ran = run_in(folder, "outbox", "export", "bookings", folder, "--since", "2026-01-31T12:00:00Z")

    assert (ran.code, "is a directory" in ran.err) == (2, True)


@pytest.mark.parametrize(
    ("command", "is_diverted"),
    [("topology", False), ("topology --json", True), ("timers list --settings settings.json", True)],
)
def test_what_the_app_prints_stays_out_of_output_that_scripts_read(folder, command, is_diverted):
    ran = run_in(folder, *command.split())

    assert ("Imported." in ran.err, "Imported." in ran.out) == (is_diverted, not is_diverted)
