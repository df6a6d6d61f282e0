"""`make run` refuses an app from which parts of the shop were removed."""

import shutil
from contextlib import nullcontext

import pytest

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


def test_with_only_the_queue_and_the_hub_the_run_names_what_to_use_instead(tmp_path, monkeypatch, capsys):
    write_app(tmp_path, removed=["other_consumers", "publishes="])
    monkeypatch.setattr(require_whole_shop, "__defaults__", (tmp_path,))

    code = run_until_signal(Demo(Parameters(), tmp_path).run())

    output, error = capsys.readouterr()
    assert code == 1
    assert [line for line in output.splitlines() if not line.endswith("Waiting for function_app.py")] == []
    assert "needs the whole shop" in error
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
