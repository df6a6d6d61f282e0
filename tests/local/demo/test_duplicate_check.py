"""The check that the Core Tools workflow runs. tests/acceptance/test_dev_in_the_clone.py runs it against `dev`."""

import os
import runpy
import sys

import pytest


def test_the_check_bypasses_the_proxy_before_it_looks_for_dev(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(os, "environ", {"http_proxy": "http://proxy.invalid"})
    monkeypatch.delitem(sys.modules, "local.demo.duplicate_check", raising=False)

    with pytest.raises(FileNotFoundError, match=r"settings\.json"):
        runpy.run_module("local.demo.duplicate_check", run_name="__main__")

    assert "127.0.0.1" in os.environ["no_proxy"]
