"""Runs commands in an empty folder."""

import json
import sys

import pytest

from shared.cli.main import main


@pytest.fixture
def cli(tmp_path, monkeypatch, capsys):
    """Returns the exit code and the JSON document. Each call imports the app anew, as a new process would."""
    monkeypatch.chdir(tmp_path)

    def run(*arguments):
        with monkeypatch.context() as patch:
            patch.setattr(sys, "path", sys.path.copy())
            patch.setattr(sys, "dont_write_bytecode", True)
            patch.delitem(sys.modules, "function_app", raising=False)
            try:
                return main([*arguments, "--json"]), json.loads(capsys.readouterr().out)
            finally:
                sys.modules.pop("function_app", None)

    return run
