"""The keys that the latest release recorded for the sample pass the check in a clone, until the sample changes them."""

import shutil
import subprocess
import sys

import pytest

from tests.compat.recorded import RELEASES, files_of
from tests.infra.tree import ROOT
from tests.support.source_folders import copy_sources


@pytest.fixture
def clone(tmp_path):
    copy_sources(ROOT / "shared", tmp_path / "shared")
    for name in ("function_app.py", "host.json", "idempotent_consumers.py", "requirements.txt"):
        shutil.copy(ROOT / name, tmp_path)
    (tmp_path / "topology.json").write_text(files_of(RELEASES[-1])["topology.json"])
    return tmp_path


def check(clone):
    command = [sys.executable, "-m", "shared.cli", "topology", "--check"]
    return subprocess.run(command, cwd=clone, capture_output=True, text=True, timeout=300, check=False)  # noqa: S603


def test_the_recorded_keys_pass(clone):
    ran = check(clone)

    assert ran.returncode == 0, ran.stdout + ran.stderr


def test_an_edit_of_the_samples_key_function_is_refused(clone):
    orders = clone / "shared/retail/orders.py"
    head, name, function = orders.read_text().partition("def order_id_of(")
    orders.write_text(head + name + function.replace("delivery.message_id", "delivery.subject", 1))

    ran = check(clone)

    assert ran.returncode == 1
    assert "place_order: partition" in ran.stdout + ran.stderr
