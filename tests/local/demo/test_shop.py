"""`make run` and `make send` refuse an app from which parts of the shop were removed."""

import shutil
from contextlib import nullcontext

import pytest

from local.demo import send
from local.demo.parameters import Parameters
from local.demo.run import Demo
from local.demo.shop import IncompleteShop, require_whole_shop
from local.stack import run_until_signal
from local.stack.launcher import ROOT

ADDED_FUNCTION = """
print("Starting")

@app.route("ping")
def ping(req): ...
"""


def write_app(folder, removed=(), added=""):
    lines = (ROOT / "function_app.py").read_text().splitlines(keepends=True)
    kept = [line for line in lines if not any(text in line for text in removed)]
    (folder / "function_app.py").write_text("".join(kept) + added)
    shutil.copy(ROOT / "topology.json", folder)


@pytest.mark.parametrize("command", ["run", "send"])
def test_with_only_the_queue_and_the_hub_a_command_names_what_to_use_instead(command, tmp_path, monkeypatch, capsys):
    write_app(tmp_path, removed=["other_consumers", "publishes="])
    monkeypatch.setattr(require_whole_shop, "__defaults__", (tmp_path,))
    monkeypatch.setattr("sys.argv", [command])

    code = send.main() if command == "send" else run_until_signal(Demo(Parameters(), tmp_path).run())

    output, error = capsys.readouterr()
    assert code == 1
    assert output == ""
    assert "need the whole shop" in error
    assert "the function charge_payment" in error
    assert "`idempotent-consumers dev`" in error
    assert "`idempotent-consumers send`" in error


@pytest.mark.parametrize(
    ("edits", "missing"),
    [
        ({"removed": ["publishes="]}, "lacks:\n  publishes= of place_order\nRun"),
        ({"added": ADDED_FUNCTION}, None),
        ({"added": "raise KeyError('a setting that only the host has')"}, None),
    ],
)
async def test_only_a_removal_makes_the_shop_incomplete(edits, missing, tmp_path):
    write_app(tmp_path, **edits)
    with pytest.raises(IncompleteShop, match=missing) if missing else nullcontext():
        await require_whole_shop(tmp_path)
